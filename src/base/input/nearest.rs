//! "Did you mean" suggestions for an unknown word.

// This edit distance counts a swap of two adjacent letters as one edit.
use strsim::osa_distance as distance;

/// Longer words are not compared, because the cost is quadratic in their length.
const MAX_COMPARED: usize = 64;
/// Words are near if their distance is at most 1, or less than their length divided by this.
const NEAR_SHARE: usize = 2;

/// The closest word in `known`, if it is close enough to be a likely typo.
pub fn nearest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    if word.chars().count() > MAX_COMPARED {
        return None;
    }
    known
        .map(|k| (distance(word, k), k))
        // Break ties by the longest common prefix, since letters are most often dropped at the end.
        .min_by_key(|(d, k)| (*d, std::cmp::Reverse(common_start(word, k))))
        .filter(|(d, k)| *d <= 1 || *d * NEAR_SHARE < k.chars().count().max(word.chars().count()))
        .filter(|(d, k)| *d < k.chars().count())
        .map(|(_, k)| k)
}

/// The length of the common prefix, in characters.
fn common_start(a: &str, b: &str) -> usize {
    a.chars().zip(b.chars()).take_while(|(a, b)| a == b).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn likeness_is_counted_in_letters() {
        assert_eq!(distance("kitten", "sitting"), 3);
        assert_eq!(distance("", "abc"), 3);
        assert_eq!(distance("same", "same"), 0);
        assert_eq!(distance("stauts", "status"), 1, "two neighbours that changed places");
        let of = |word: &str| nearest(word, ["secret", "peername"].into_iter());
        assert_eq!(of("secert"), Some("secret"));
        assert_eq!(of("zzz"), None);
        assert_eq!(of(&"x".repeat(1000)), None);
    }
}
