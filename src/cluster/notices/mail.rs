//! A notice as an e-mail.

use super::sending::Notice;
use lettre::address::Address;
use lettre::message::header::{
    ContentTransferEncoding, ContentType, HeaderName, HeaderValue, Headers, Subject, MIME_VERSION_1_0,
};
use lettre::message::{Body, Mailbox};
use lettre::Message;

/// Longest subject, in characters.
const MAX_SUBJECT: usize = 70;

/// Builds the message for an SMTP server.
pub(super) fn message(
    from: Address,
    to: Address,
    notice: &Notice,
) -> Result<Message, Box<dyn std::error::Error>> {
    let id = format!("<{:016x}@{}>", pinfold_base::random::id()?, from.domain());
    // Not every server accepts 8-bit bodies.
    let body = Body::new_with_encoding(notice.text(), ContentTransferEncoding::Base64)
        .or(Err("its text cannot be encoded"))?;
    let message = Message::builder()
        .from(Mailbox::new(Some("pinfold".into()), from))
        .to(to.into())
        .message_id(Some(id))
        .header(subject(notice))
        .raw_header(automatic())
        .header(MIME_VERSION_1_0)
        .header(ContentType::TEXT_PLAIN);
    Ok(message.body(body)?)
}

/// For `sendmail`, which adds the sender, the date and an id, and expects this machine's line ends.
pub(super) fn for_sendmail(to: &str, notice: &Notice) -> String {
    let mut headers = Headers::new();
    headers.insert_raw(HeaderValue::new(HeaderName::new_from_ascii_str("To"), to.to_owned()));
    headers.set(subject(notice));
    headers.insert_raw(automatic());
    headers.set(MIME_VERSION_1_0);
    headers.set(ContentType::TEXT_PLAIN);
    headers.set(ContentTransferEncoding::EightBit);
    format!("{}\n{}", headers.to_string().replace("\r\n", "\n"), notice.text())
}

/// Keeps out-of-office replies away (RFC 3834).
fn automatic() -> HeaderValue {
    HeaderValue::new(HeaderName::new_from_ascii_str("Auto-Submitted"), "auto-generated".into())
}

fn subject(notice: &Notice) -> Subject {
    format!("pinfold: {}", shortened(notice.text().lines().next().unwrap_or_default())).into()
}

/// As many whole words as a subject has room for.
fn shortened(message: &str) -> String {
    let Some((end, _)) = message.char_indices().nth(MAX_SUBJECT) else { return message.to_owned() };
    let cut = message[..end].rfind(' ').filter(|at| *at > 0).unwrap_or(end);
    format!("{}…", message[..cut].trim_end_matches([' ', ',', ':', ';']))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn both_forms(text: &str) -> [String; 2] {
        let (notice, ann) =
            (Notice::test(text.into()), "ann@example.org".parse::<Address>().expect("an address"));
        let sent = message(ann.clone(), ann, &notice).expect("a message").formatted();
        [
            for_sendmail("ann@example.org", &notice),
            String::from_utf8(sent).expect("text").replace("\r\n", "\n"),
        ]
    }

    #[test]
    fn a_name_adds_no_line_and_no_header_to_a_mail() {
        for (mail, plain) in
            both_forms("cellar\r\nBcc: eve@example.org\n\n is silent").iter().zip(both_forms("cellar"))
        {
            let names = |mail: &str| {
                let lines =
                    mail.lines().take_while(|line| !line.is_empty()).filter(|line| !line.starts_with(' '));
                Vec::from_iter(lines.map(|line| line.split(':').next().unwrap_or_default().to_owned()))
            };
            assert_eq!(names(mail), names(&plain), "{mail}");
        }
        let [mail, _] = both_forms("cellar\n\nis silent");
        assert_eq!(mail.split_once("\n\n").expect("a body").1.lines().count(), 2, "{mail}");
    }

    /// RFC 2047 allows 76 characters in a line with encoded words.
    #[test]
    fn a_long_subject_is_folded() {
        for mail in both_forms(&"Müll ".repeat(40)) {
            let head = mail.split_once("\n\n").expect("a head").0;
            assert!(
                head.is_ascii() && head.contains("=?utf-8?") && head.lines().all(|line| line.len() <= 76),
                "{head}"
            );
        }
    }

    #[test]
    fn a_subject_ends_with_a_whole_word() {
        assert_eq!(shortened("cellar is back"), "cellar is back");
        let long =
            "cellar is silent: look whether it has power and network, and whether somebody has moved it";
        let cut = shortened(long);
        assert!(cut.chars().count() <= MAX_SUBJECT + 1 && cut.ends_with("whether…"), "{cut}");
        assert!(long.starts_with(cut.trim_end_matches('…')));
        assert_eq!(shortened(&"ü".repeat(200)).chars().count(), MAX_SUBJECT + 1);
    }
}
