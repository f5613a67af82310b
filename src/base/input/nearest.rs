//! "Did you mean" suggestions for an unknown word.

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

/// Edit distance, counting insertions, deletions, substitutions and adjacent transpositions.
fn distance(a: &str, b: &str) -> usize {
    let (a, b): (Vec<char>, Vec<char>) = (a.chars().collect(), b.chars().collect());
    let first: Vec<usize> = (0..=b.len()).collect();
    let mut rows = vec![first];
    for (i, ca) in a.iter().enumerate() {
        let mut row = vec![i + 1];
        for (j, cb) in b.iter().enumerate() {
            let mut least = (rows[i][j] + usize::from(ca != cb)).min(rows[i][j + 1] + 1).min(row[j] + 1);
            if i > 0 && j > 0 && *ca == b[j - 1] && a[i - 1] == *cb {
                least = least.min(rows[i - 1][j - 1] + 1);
            }
            row.push(least);
        }
        rows.push(row);
    }
    rows[a.len()][b.len()]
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
