//! Text of strangers in pages that are made here.

use pinfold_base::log::steers;
use std::fmt::Write as _;

/// Text as it may stand in a page, between tags and in attributes. Line breaks, marks that turn the order of letters and the
/// like are shown as what they are.
pub(crate) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            c if steers(c) => {
                let _ = write!(out, "{}", c.escape_unicode());
            }
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::escape;

    #[test]
    fn names_of_strangers_stay_text() {
        assert_eq!(
            escape("<script>\"a\" & 'b'\n\u{202e}gpj.exe"),
            "&lt;script&gt;&#34;a&#34; &amp; &#39;b&#39;\\u{a}\\u{202e}gpj.exe"
        );
    }
}
