//! Escaping untrusted text for generated pages.

use pinfold_base::log::can_disguise_text;
use std::fmt::Write as _;

/// Escapes text for HTML content and attributes. Control characters such as line breaks and bidirectional
/// marks become visible escapes.
pub(crate) fn escape(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '<' => out.push_str("&lt;"),
            '>' => out.push_str("&gt;"),
            '&' => out.push_str("&amp;"),
            '"' => out.push_str("&#34;"),
            '\'' => out.push_str("&#39;"),
            c if can_disguise_text(c) => {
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
