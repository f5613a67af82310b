//! What people type into a search box, and the form in which names are searched and sorted.

use icu_normalizer::DecomposingNormalizerBorrowed;

/// The text in lower case and without accents. Marks that make another letter in their script, as in
/// Japanese, stay.
pub fn simplified(text: &str) -> String {
    if text.is_ascii() {
        return text.to_ascii_lowercase();
    }
    let mut simple = String::with_capacity(text.len());
    let letters = text.chars().flat_map(char::to_lowercase);
    for letter in DecomposingNormalizerBorrowed::new_nfd().normalize_iter(letters) {
        match letter {
            '\u{300}'..='\u{36f}' => {}
            'ß' => simple.push_str("ss"),
            'æ' => simple.push_str("ae"),
            'œ' => simple.push_str("oe"),
            'ø' => simple.push('o'),
            'ł' => simple.push('l'),
            'đ' => simple.push('d'),
            'ı' => simple.push('i'),
            'ς' => simple.push('σ'),
            other => simple.push(other),
        }
    }
    simple
}

/// Words that must all occur, in any order. A word with `*` or `?` may also be a pattern for the name, or for
/// a word of it. A text with a slash is a piece of a path, and must occur as it is.
#[derive(Clone, Debug)]
pub struct NameSearch(Vec<SearchTerm>);

#[derive(Clone, Debug)]
struct SearchTerm {
    text: String,
    pattern: Option<Vec<char>>,
}

impl NameSearch {
    pub fn new(text: &str) -> NameSearch {
        let text = simplified(text.trim());
        if text.contains('/') {
            return NameSearch(vec![SearchTerm { text, pattern: None }]);
        }
        let mut words: Vec<&str> = text.split_whitespace().collect();
        words.sort_unstable();
        words.dedup();
        NameSearch(words.into_iter().map(SearchTerm::new).collect())
    }

    /// Whether the text of the search contains this.
    pub fn mentions(&self, part: &str) -> bool {
        self.0.iter().any(|term| term.text.contains(part))
    }

    /// Takes a name or a path. Patterns apply to the last name of a path.
    pub fn matches(&self, path: &str) -> bool {
        let path = simplified(path);
        self.0.iter().all(|term| term.matches(&path))
    }
}

impl SearchTerm {
    fn new(word: &str) -> SearchTerm {
        let mut pattern: Vec<char> = word.chars().collect();
        pattern.dedup_by(|one, other| (*one, *other) == ('*', '*'));
        SearchTerm { text: word.to_owned(), pattern: word.contains(['*', '?']).then_some(pattern) }
    }

    fn matches(&self, path: &str) -> bool {
        let fits = |pattern: &Vec<char>| {
            let name = path.rsplit('/').next().unwrap_or(path);
            [name].into_iter().chain(name.split_whitespace()).any(|text| is_match(pattern, text))
        };
        path.contains(&self.text) || self.pattern.as_ref().is_some_and(fits)
    }
}

/// Backtracks only to the last `*`, so matching is at most quadratic in the text's length.
fn is_match(pattern: &[char], text: &str) -> bool {
    let (mut next, mut rest) = (0, text.chars());
    let mut last_star = None;
    loop {
        if pattern.get(next) == Some(&'*') {
            next += 1;
            last_star = Some((next, rest.clone()));
        }
        match (pattern.get(next), rest.next(), &mut last_star) {
            (wanted, None, _) => return wanted.is_none(),
            (Some(wanted), Some(found), _) if *wanted == '?' || *wanted == found => next += 1,
            (_, _, Some((after, from))) => {
                from.next();
                (next, rest) = (*after, from.clone());
            }
            (_, _, None) => return false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finds(search: &str, name: &str) -> bool {
        NameSearch::new(search).matches(name)
    }

    #[test]
    fn accents_case_and_word_order_do_not_matter() {
        for name in ["Rechnung März.pdf", "Rechnung Ma\u{308}rz.pdf"] {
            for search in ["marz", "MÄRZ", "rechnung pdf", " pdf  rechnung ", "nung ma\u{308}", ""] {
                assert!(finds(search, name), "{search}");
            }
            assert!(!finds("rechnung april", name));
        }
        for (search, name) in
            [("strasse", "Straße"), ("lodz", "Łódź"), ("istanbul", "İSTANBUL"), ("οδος", "ΟΔΌΣ")]
        {
            assert!(finds(search, name), "{search}");
        }
        assert!(!finds("がき", "かき"));
    }

    #[test]
    fn a_pattern_fits_the_name_or_a_word_of_it() {
        for search in ["*.pdf", "*.PDF marz", "rech*.p?f", "marz*", "**", "*n*n*", "m?rz.pdf"] {
            assert!(finds(search, "Rechnung März.pdf"), "{search}");
        }
        for search in ["*.pd", "echnung*", "?", "*.pdf *.txt", "*n*n*n*"] {
            assert!(!finds(search, "Rechnung März.pdf"), "{search}");
        }
        assert!(finds("why?", "but why?.txt"), "a name may contain the character itself");
        assert!(finds("img_*", "2024/IMG_1.jpg") && !finds("2024*", "2024/IMG_1.jpg"));
        assert!(!finds(&("*a".repeat(100) + "b"), &"a".repeat(255)));
    }

    #[test]
    fn a_piece_of_a_path_is_taken_as_it_is() {
        assert!(finds("a/b c", "x/A/b cd"));
        assert!(!finds("a/b a/b", "a/b a") && !finds("a/*", "a/b"));
    }
}
