//! The category of a file by its name, which chooses its icon.

use super::media;

/// Categories that are hard to derive from the media type.
const BY_EXTENSION: [(&str, &[&str]); 6] = [
    ("pdf", &["pdf"]),
    ("document", &["doc", "docx", "epub", "odt", "pages", "rtf"]),
    ("spreadsheet", &["csv", "numbers", "ods", "tsv", "xls", "xlsx"]),
    ("presentation", &["key", "odp", "ppt", "pptx"]),
    (
        "archive",
        &["7z", "bz2", "car", "deb", "dmg", "gz", "img", "iso", "rar", "tar", "tgz", "xz", "zip", "zst"],
    ),
    ("code", &["c", "css", "go", "h", "html", "js", "json", "py", "rs", "sh", "toml", "xml", "yaml", "yml"]),
];

/// What follows the last dot of a name, unless that is its first character.
pub(crate) fn extension(name: &str) -> &str {
    name.rsplit_once('.').filter(|(stem, _)| !stem.is_empty()).map_or("", |(_, extension)| extension)
}

pub(crate) fn category(name: &str) -> Option<&'static str> {
    let extension = extension(name).to_ascii_lowercase();
    if let Some((category, _)) = BY_EXTENSION.iter().find(|(_, known)| known.contains(&extension.as_str())) {
        return Some(category);
    }
    let media = media::by_name(name.as_bytes())?;
    ["image", "video", "audio", "text"].into_iter().find(|category| media.starts_with(category))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everyday_files_have_a_category() {
        for (name, wanted) in [
            ("a.PDF", "pdf"),
            ("a.heic", "image"),
            ("a.mkv", "video"),
            ("a.flac", "audio"),
            ("a.md", "text"),
            ("a.csv", "spreadsheet"),
            ("a.tar.gz", "archive"),
        ] {
            assert_eq!(category(name), Some(wanted), "{name}");
        }
        assert_eq!([category("pdf"), category(".pdf"), category("a.bin")], [None; 3]);
    }
}
