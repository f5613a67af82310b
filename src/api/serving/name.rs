//! File names for downloads.

use crate::query::Query;
use hyper::header::HeaderValue;
use pinfold_base::input::percent;

/// Builds `Content-Disposition`; `kind` is `attachment` or `inline`. It includes an ASCII-only fallback name
/// for old clients.
pub(crate) fn disposition(kind: &str, name: &str) -> HeaderValue {
    let plain = |c: char| if (' '..='~').contains(&c) && !"\"\\".contains(c) { c } else { '_' };
    let (plain, exact): (String, _) = (name.chars().map(plain).collect(), percent::encode(name.as_bytes()));
    HeaderValue::try_from(format!("{kind}; filename=\"{plain}\"; filename*=UTF-8''{exact}"))
        .unwrap_or(HeaderValue::from_static("attachment"))
}

/// The name that `?filename=` gives. Folder pages, Kubo's and ours, escape it twice.
pub(crate) fn given(query: &Query) -> Option<String> {
    let name = query.get("filename")?;
    let is_escaped = name.contains('%') && name.bytes().all(|byte| byte.is_ascii_graphic());
    let once_more = is_escaped.then(|| percent::decode(name.as_bytes(), false)).flatten();
    Some(once_more.and_then(|name| String::from_utf8(name).ok()).unwrap_or_else(|| name.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_download_has_its_own_name() {
        for (name, plain, exact) in [
            ("holiday plan.txt", "holiday plan.txt", "holiday%20plan.txt"),
            ("test\u{442}\u{435}\u{441}\u{442}.tar", "test____.tar", "test%D1%82%D0%B5%D1%81%D1%82.tar"),
            ("a\"\r\nX: y\\", "a___X: y_", "a%22%0D%0AX%3A%20y%5C"),
        ] {
            let header = disposition("inline", name);
            let want = format!("inline; filename=\"{plain}\"; filename*=UTF-8''{exact}");
            assert_eq!(header.to_str().expect("ASCII"), want);
        }
    }

    #[test]
    fn a_name_in_an_address_may_be_escaped_twice() {
        for (query, name) in [
            ("holiday%20plan.txt", "holiday plan.txt"),
            ("holiday%2520plan.txt", "holiday plan.txt"),
            ("%25C3%25BC.txt", "\u{fc}.txt"),
            ("100%25.txt", "100%.txt"),
            ("100%25%20off%2520.txt", "100% off%20.txt"),
        ] {
            let query = Query::parse(&format!("filename={query}")).expect("query");
            assert_eq!(given(&query).as_deref(), Some(name));
        }
        assert_eq!(given(&Query::default()), None);
    }
}
