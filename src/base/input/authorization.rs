//! Credentials for a Kubo with `API.Authorizations`, in the forms that its own `--api-auth` accepts.

use crate::error::{Error, Result};
use data_encoding::BASE64;
use hyper::header::HeaderValue;

/// The `Authorization` header for a secret: `bearer:TOKEN`, `basic:USER:PASSWORD`, `basic:` and base64, or a
/// bare token. `None` without a secret.
///
/// # Errors
/// [`crate::Kind::Invalid`] if the secret is not a valid header value. The message omits the secret.
pub fn authorization(secret: &str) -> Result<Option<HeaderValue>> {
    let secret = secret.trim();
    if secret.is_empty() {
        return Ok(None);
    }
    let expected = match secret.split_once(':') {
        None => format!("Bearer {secret}"),
        Some(("bearer", token)) => format!("Bearer {token}"),
        Some(("basic", user)) if user.contains(':') => format!("Basic {}", BASE64.encode(user.as_bytes())),
        Some(("basic", encoded)) => format!("Basic {encoded}"),
        // A whole header, for schemes that Kubo does not name.
        Some(_) => secret.to_owned(),
    };
    let mut header = HeaderValue::from_str(&expected).map_err(|_| {
        Error::invalid(
            "contains characters that are not allowed in a header; write bearer:TOKEN or \
            basic:USER:PASSWORD",
        )
    })?;
    header.set_sensitive(true);
    Ok(Some(header))
}

#[cfg(test)]
mod unit {
    use super::*;

    #[test]
    fn secrets_are_said_as_kubo_s_own_command_says_them() {
        for (secret, expected) in [
            ("token", "Bearer token"),
            ("bearer:a:b", "Bearer a:b"),
            ("basic:ann:pa:ss", "Basic YW5uOnBhOnNz"),
            ("basic:YW5uOnBhOnNz", "Basic YW5uOnBhOnNz"),
            (" token\n", "Bearer token"),
        ] {
            let header = authorization(secret).expect(secret).expect("a header");
            assert_eq!(header.to_str().expect("text"), expected);
            assert_eq!(format!("{header:?}"), "Sensitive");
        }
        assert_eq!(authorization(" ").expect("none"), None);
        assert!(!authorization("pass\nword").expect_err("two lines").message().contains("word;"));
    }
}
