//! Wording that the messages of several crates share.

use std::fmt::Display;

/// A number with a noun that has a regular plural: "1 pin", "2 pins".
#[must_use]
pub fn counted(count: impl Display, noun: &str) -> String {
    let count = count.to_string();
    format!("{count} {noun}{}", if count == "1" { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::counted;

    #[test]
    fn only_one_is_singular() {
        assert_eq!(
            [0, 1, 2, 11].map(|count| counted(count, "pin")),
            ["0 pins", "1 pin", "2 pins", "11 pins"]
        );
    }
}
