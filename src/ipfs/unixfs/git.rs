//! The links of a Git object (the codec git-raw).

use super::hash::GIT_RAW;
use bstr::ByteSlice as _;
use cid::{Cid, Hash};
use data_encoding::HEXLOWER;
use pinfold_base::error::{Error, Result};

const SHA1: u64 = 0x11;
const DIGEST: usize = 20;
/// The mode of a submodule, whose commit is in another repository.
const SUBMODULE: &[u8] = b"160000 ";

pub(super) fn links(object: &[u8]) -> Result<Vec<Cid>> {
    parse(object).ok_or_else(|| Error::corrupt("malformed Git object"))
}

fn parse(object: &[u8]) -> Option<Vec<Cid>> {
    let (head, mut body) = object.split_once_str("\0")?;
    match head.split_once_str(" ")?.0 {
        b"blob" => Some(Vec::new()),
        b"commit" | b"tag" => body
            .lines()
            .take_while(|line| !line.is_empty())
            .filter_map(|line| line.split_once_str(" "))
            .filter(|(name, _)| matches!(*name, b"tree" | b"parent" | b"object"))
            .map(|(_, digits)| link(&HEXLOWER.decode(digits).ok()?))
            .collect(),
        b"tree" => {
            let mut links = Vec::new();
            while !body.is_empty() {
                let (digest, rest) = body.split_once_str("\0")?.1.split_at_checked(DIGEST)?;
                links.extend(link(digest).filter(|_| !body.starts_with(SUBMODULE)));
                body = rest;
            }
            Some(links)
        }
        _ => None,
    }
}

fn link(digest: &[u8]) -> Option<Cid> {
    Some(Cid::new_v1(GIT_RAW, Hash::wrap(SHA1, digest).ok().filter(|_| digest.len() == DIGEST)?))
}
