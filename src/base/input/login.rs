//! Names of users and tokens, and new passwords.
//!
//! Keyboards disagree on how to encode an umlaut, and phones capitalise the first letter. Neither may lock
//! anyone out.

use crate::error::{Error, Result};
use icu_normalizer::ComposingNormalizerBorrowed;
use std::borrow::Cow;

/// The name prefix of tokens created by `pinfold login`.
pub const LOGIN_TOKEN_PREFIX: &str = "login-";

/// Longest name, characters.
pub const MAX_NAME: usize = 64;
/// Shortest new password, characters.
const MIN_PASSWORD: usize = 8;

/// The text in Unicode NFC.
pub fn composed(text: &str) -> Cow<'_, str> {
    ComposingNormalizerBorrowed::new_nfc().normalize(text)
}

/// The form in which names are compared.
pub fn fold(name: &str) -> String {
    composed(&name.trim().to_lowercase()).into_owned()
}

/// Validates and normalises the name of a new user or token.
pub fn name(given: &str) -> Result<String> {
    let name = composed(given.trim());
    let problem = if name.chars().count() > MAX_NAME {
        format!("is longer than {MAX_NAME} characters")
    } else if let Some(hidden) = name.chars().find(|c| is_invisible(*c)) {
        format!("contains the invisible character U+{:04X}", u32::from(hidden))
    } else if name.contains(':') {
        "contains a colon, which HTTP uses to separate it from the password".to_owned()
    } else if name.contains(['/', '\\']) {
        "contains a slash".to_owned()
    } else if !name.starts_with(char::is_alphanumeric) {
        "does not start with a letter or a digit".to_owned()
    } else {
        return Ok(name.into_owned());
    };
    Err(Error::invalid(format!("the name {} {problem}: choose another one", quoted(&name))))
}

/// Any name in a form that is safe to print: cut short, quoted and escaped.
pub fn quoted(name: &str) -> String {
    format!("{:?}", name.chars().take(MAX_NAME).collect::<String>())
}

/// Whether two names that differ by this character could look the same.
fn is_invisible(c: char) -> bool {
    let is_ignorable = matches!(
        u32::from(c),
        0xad | 0x34f | 0x61c | 0x115f | 0x1160 | 0x17b4 | 0x17b5 | 0x180b..=0x180f | 0x200b..=0x200f | 0x2060..=0x206f
            | 0x2800 | 0x3164 | 0xfe00..=0xfe0f | 0xffa0 | 0xe0000..=0xe0fff
    );
    is_ignorable || crate::log::can_disguise_text(c) || c.is_whitespace() && c != ' '
}

/// Validates a new password and normalises it for hashing.
pub fn password(given: &str) -> Result<String> {
    let password = composed(given);
    if password.chars().count() < MIN_PASSWORD {
        return Err(Error::invalid(format!(
            "the password is too short: use at least {MIN_PASSWORD} characters"
        )));
    }
    Ok(password.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_the_same_on_every_keyboard() {
        assert_eq!(fold("Ju\u{308}rgen "), fold("jürgen"));
        for good in ["Jürgen", "ann@home", "Mary Ann", "محمد", "लक्ष्मी", "backup-script"]
        {
            assert_eq!(name(good).as_deref(), Ok(good));
        }
    }

    #[test]
    fn names_that_cannot_log_in_or_imitate_others_are_refused() {
        let long = "a".repeat(MAX_NAME + 1);
        for (bad, why) in [
            ("a:b", "colon"),
            ("ann\u{200f}", "U+200F"),
            ("a\u{61c}", "U+061C"),
            ("a\nb", "U+000A"),
            ("a/b", "slash"),
            ("..", "start with"),
            ("", "start with"),
            (&long, "longer"),
        ] {
            let error = name(bad).expect_err(bad).to_string();
            assert!(error.contains(why) && error.is_ascii() && !error.contains('\n'), "{error}");
        }
    }
}
