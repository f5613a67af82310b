//! File names of an upload, cleaned as Kubo and ipfs-cluster clean them.
//!
//! A name is a file's path within the upload, form-encoded. A name with invalid escapes is taken literally
//! (`50% off.jpg`). Leading slashes, `.` and `..` are resolved within the upload, so that no name can escape
//! it.

use super::percent;
use crate::error::{Error, Result};
use bstr::{BStr, BString, ByteSlice};

/// Longest path of an uploaded file, bytes.
pub const MAX_PATH: usize = 4_096;
/// Longest component of that path, bytes; more does not fit a directory of any common file system.
pub const MAX_NAME: usize = 255;

/// Reads the name of a part. An empty result means an unnamed file.
///
/// # Errors
/// [`crate::Kind::Invalid`] for what no file system can hold.
pub fn file_name(encoded: &[u8]) -> Result<BString> {
    let decoded = percent::decode(encoded, true).unwrap_or_else(|| encoded.to_owned());
    let bad = |why: &str| Err(Error::invalid(format!("the file name \"{}\" {why}", BStr::new(encoded))));
    if decoded.len() > MAX_PATH {
        return Err(Error::invalid(format!(
            "a file name of {} bytes exceeds the limit of {MAX_PATH}",
            decoded.len()
        )));
    }
    let mut names: Vec<&[u8]> = Vec::new();
    for name in decoded.split_str("/") {
        match name {
            b"" | b"." => {}
            b".." => drop(names.pop()),
            _ if name.len() > MAX_NAME => return bad("has a component of more than 255 bytes"),
            _ if name.contains(&0) => return bad("holds a NUL byte"),
            _ => names.push(name),
        }
    }
    Ok(bstr::join("/", names).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_cleaned_as_kubo_cleans_them() {
        for (name, clean) in [
            ("a.txt", &b"a.txt"[..]),
            ("d%2Fa+b.txt", b"d/a b.txt"),
            ("/tmp/myfile.txt", b"tmp/myfile.txt"),
            ("%2Fa.bin", b"a.bin"),
            ("50% off.jpg", b"50% off.jpg"),
            ("100%.txt", b"100%.txt"),
            ("a//b/", b"a/b"),
            ("a/../../b", b"b"),
            ("..", b""),
            ("Caf%E9.jpg", b"Caf\xe9.jpg"),
        ] {
            assert_eq!(file_name(name.as_bytes()).expect(name), clean, "{name}");
        }
        assert_eq!(file_name(b"Caf\xe9.jpg").expect("as curl sends it"), &b"Caf\xe9.jpg"[..]);
        for bad in ["a%00b".to_owned(), "x".repeat(256), "x/".repeat(3_000)] {
            file_name(bad.as_bytes()).expect_err(&bad);
        }
    }
}
