//! Names and paths in the file tree.
//!
//! A name is stored as given and compared by its key, its bytes in Unicode NFC: Macs decompose accents and
//! Linux does not. Any name that Linux can hold is allowed, including bytes that are not text (see [`raw`]).

use super::login::{composed, quoted};
use super::raw;
use super::upload::MAX_NAME;
use crate::error::{Error, Result};
use std::fmt;

/// Longest key, bytes. NFC makes a few characters longer.
pub const MAX_KEY: usize = 380;
/// Most names in a path.
pub const MAX_DEPTH: usize = 160;
/// An ending with more bytes than this is not a file extension.
const MAX_EXTENSION: usize = 12;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Name {
    pub text: String,
    pub key: Vec<u8>,
}

impl Name {
    pub fn new(text: &str) -> Result<Name> {
        let key = Vec::from(raw::bytes(&composed(text)));
        let problem = match text {
            "" => "is empty",
            "." | ".." => "refers to another folder",
            _ if text.contains(['/', '\0']) => "contains a slash or a zero byte",
            _ if raw::bytes(text).len() > MAX_NAME || key.len() > MAX_KEY => "is longer than 255 bytes",
            _ => return Ok(Name { text: text.to_owned(), key }),
        };
        Err(Error::invalid(format!("the name {} {problem}: choose another one", quoted(&raw::shown(text)))))
    }

    /// The first of `image.jpeg`, `image (2).jpeg` and so on that `is_free` accepts.
    pub fn or_numbered(
        &self,
        is_folder: bool,
        mut is_free: impl FnMut(&Name) -> Result<bool>,
    ) -> Result<Name> {
        let is_extension = |dot: &usize| !is_folder && *dot > 0 && self.text.len() - dot <= MAX_EXTENSION;
        let (stem, extension) =
            self.text.split_at(self.text.rfind('.').filter(is_extension).unwrap_or(self.text.len()));
        let (mut stem, mut name, mut number) = (stem.to_owned(), self.clone(), 1_u64);
        while !is_free(&name)? {
            number += 1;
            name = loop {
                match Name::new(&format!("{stem} ({number}){extension}")) {
                    Err(_) if stem.pop().is_some() => {}
                    name => break name?,
                }
            };
        }
        Ok(name)
    }
}

/// Whether a Mac wrote this file for its own use. Such files are stored, but not shown, and have no versions.
pub fn is_clutter(name: &str) -> bool {
    name.starts_with("._") || name == ".DS_Store"
}

/// The names from the top of the tree to an entry; none for the top itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TreePath(pub Vec<Name>);

impl TreePath {
    pub fn parse(text: &str) -> Result<TreePath> {
        TreePath::of(text.split('/'))
    }

    /// From the components of a path, of which empty ones are skipped.
    pub fn of(words: impl IntoIterator<Item = impl AsRef<str>>) -> Result<TreePath> {
        let words = words.into_iter().filter(|word| !word.as_ref().is_empty()).take(MAX_DEPTH + 1);
        let names: Vec<Name> = words.map(|word| Name::new(word.as_ref())).collect::<Result<_>>()?;
        match names.len() {
            ..=MAX_DEPTH => Ok(TreePath(names)),
            _ => Err(too_deep()),
        }
    }

    /// The folder and the name in it.
    pub fn split(&self) -> Result<(TreePath, Name)> {
        let top = || {
            Error::forbidden(
                "the top folder itself cannot be replaced, moved or removed: name something in it",
            )
        };
        let (name, folder) = self.0.split_last().ok_or_else(top)?;
        Ok((TreePath(folder.to_vec()), name.clone()))
    }

    #[must_use]
    pub fn join(&self, name: Name) -> TreePath {
        TreePath(self.0.iter().cloned().chain([name]).collect())
    }

    /// Whether this is `other`, or inside it.
    pub fn is_within(&self, other: &TreePath) -> bool {
        self.0.len() >= other.0.len() && self.0.iter().zip(&other.0).all(|(a, b)| a.key == b.key)
    }

    /// `/a/b` for a URL; empty for the top.
    pub fn escaped(&self) -> String {
        self.0.iter().map(|name| format!("/{}", escaped(&name.text))).collect()
    }
}

/// A name for a URL.
pub fn escaped(name: &str) -> String {
    super::percent::encode(&raw::bytes(name))
}

pub fn too_deep() -> Error {
    Error::invalid(format!(
        "folders can be nested at most {MAX_DEPTH} levels deep: choose a folder further up"
    ))
}

impl fmt::Display for TreePath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(|name| name.text.as_str()).collect::<Vec<_>>().join("/"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_compared_composed_and_kept_as_given() {
        let [mac, linux] = ["Mo\u{308}bel", "M\u{f6}bel"].map(|text| Name::new(text).expect("a name"));
        assert!(mac.key == linux.key && mac.text != linux.text);
        for bad in ["", ".", "..", "a/b", "a\0", &"x".repeat(256)] {
            assert!(Name::new(bad).is_err(), "{bad:?}");
        }
        assert!(TreePath::parse(&"a/".repeat(MAX_DEPTH + 1)).is_err());
    }

    #[test]
    fn the_number_goes_before_the_extension_and_always_fits() {
        let second = |text: &str, is_folder| {
            let name = Name::new(text).expect("a name");
            name.or_numbered(is_folder, |other| Ok(*other != name)).expect("a name").text
        };
        assert_eq!(second("image.jpeg", false), "image (2).jpeg");
        assert_eq!(second(".profile", false), ".profile (2)");
        assert_eq!(second("v1.2", true), "v1.2 (2)");
        assert_eq!(
            second(&format!("x{}.txt", "ä".repeat(125)), false),
            format!("x{} (2).txt", "ä".repeat(123))
        );
    }
}
