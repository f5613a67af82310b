//! The body of a JSON webhook: the notice's own fields, and those in which chat services expect a message.
//!
//! | field | for |
//! |---|---|
//! | `content`, `allowed_mentions` | Discord |
//! | `text`, `unfurl_links`, `unfurl_media` | Slack, and services that take its format |
//! | `title`, with the notice's `message` | Gotify |

use super::sending::Notice;
use serde_json::{json, Value};

/// Discord refuses more than 2,000 characters, which it may count in UTF-16.
const MAX_UNITS: usize = 1_900;

pub(super) fn body(notice: &Notice) -> Value {
    let (mut body, text) = (json!(notice), code_block(&notice.text()));
    body["title"] = "pinfold".into();
    body["text"] = text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;").into();
    (body["unfurl_links"], body["unfurl_media"]) = (false.into(), false.into());
    (body["content"], body["allowed_mentions"]) = (text.into(), json!({ "parse": [] }));
    body
}

/// A code block is the only form that none of these services formats. Backticks are replaced, so that a file
/// name cannot close it.
fn code_block(text: &str) -> String {
    let mut units = 0;
    let fits = |c: &char| {
        units += c.len_utf16();
        units <= MAX_UNITS
    };
    let inside = String::from_iter(text.chars().take_while(fits)).replace('`', "'");
    format!("```\n{}\n```", inside.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_cannot_mention_or_format() {
        let name = "``` @everyone <!channel> <https://example.org|*a*> &";
        let sent = body(&Notice { command: "pinfold ls".into(), ..Notice::test(name.into()) });
        assert_eq!((&sent["message"], &sent["state"]), (&json!(name), &json!("begun")));
        assert_eq!(
            sent["content"],
            "```\n''' @everyone <!channel> <https://example.org|*a*> &\npinfold ls\n```"
        );
        assert_eq!(sent["allowed_mentions"], json!({ "parse": [] }));
        assert_eq!(
            sent["text"],
            "```\n''' @everyone &lt;!channel&gt; &lt;https://example.org|*a*&gt; &amp;\npinfold ls\n```"
        );
    }

    #[test]
    fn a_long_message_fits_discord() {
        let sent = body(&Notice::test("🌻".repeat(3_000)));
        let content = sent["content"].as_str().expect("text");
        assert!(content.encode_utf16().count() <= 2_000 && content.ends_with("🌻\n```"));
    }
}
