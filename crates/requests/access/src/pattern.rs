//! The wildcard patterns of policies: `*` matches any number of characters, and `?` matches one.

use std::str::Chars;

/// A wildcard pattern. In its text, a backslash makes the next character literal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pattern(String);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Token {
    Any,
    One,
    Literal(char),
}

#[derive(Clone)]
struct Tokens<'a>(Chars<'a>);

impl Iterator for Tokens<'_> {
    type Item = Token;

    fn next(&mut self) -> Option<Token> {
        Some(match self.0.next()? {
            '*' => Token::Any,
            '?' => Token::One,
            '\\' => Token::Literal(self.0.next()?),
            other => Token::Literal(other),
        })
    }
}

impl Token {
    fn accepts(self, found: char) -> bool {
        self == Self::One || self == Self::Literal(found)
    }
}

impl Pattern {
    /// The pattern in which `*` and `?` of `text` are wildcards.
    pub(crate) fn new(text: &str) -> Self {
        Self(text.replace('\\', r"\\"))
    }

    /// The pattern that matches only `text`.
    pub(crate) fn literal(text: &str) -> Self {
        let mut escaped = String::with_capacity(text.len());
        for character in text.chars() {
            if matches!(character, '*' | '?' | '\\') {
                escaped.push('\\');
            }
            escaped.push(character);
        }
        Self(escaped)
    }

    /// Appends another pattern.
    pub(crate) fn push(&mut self, other: &Self) {
        self.0.push_str(&other.0);
    }

    fn tokens(&self) -> Tokens<'_> {
        Tokens(self.0.chars())
    }

    /// The text before the first wildcard, and whether there is a wildcard.
    pub(crate) fn fixed_start(&self) -> (String, bool) {
        let mut start = String::new();
        for token in self.tokens() {
            let Token::Literal(character) = token else { return (start, true) };
            start.push(character);
        }
        (start, false)
    }

    /// Whether every text that matches contains `character`.
    pub(crate) fn requires(&self, character: char) -> bool {
        self.tokens().any(|token| token == Token::Literal(character))
    }

    /// Whether the whole text matches. Backtracks only to the last `*`, which can absorb anything that an earlier one could.
    pub(crate) fn matches(&self, text: &str) -> bool {
        let (mut pattern, mut text) = (self.tokens(), text.chars());
        // The pattern after the last `*`, and the position in the text at which it is being tried.
        let mut last = None;
        loop {
            let text_before = text.clone();
            match (pattern.next(), text.next()) {
                (Some(Token::Any), _) => {
                    last = Some((pattern.clone(), text_before.clone()));
                    text = text_before;
                    continue;
                }
                (Some(wanted), Some(found)) if wanted.accepts(found) => continue,
                (None, None) => return true,
                _ => {}
            }
            let Some((behind, mut from)) = last.take() else { return false };
            if from.next().is_none() {
                return false;
            }
            pattern = behind.clone();
            text = from.clone();
            last = Some((behind, from));
        }
    }

    /// Whether the pattern matches some text that begins with `start` and is longer. The time is bounded by the product of both
    /// lengths: patterns come from clients, and every node parses them again.
    pub(crate) fn matches_beyond(&self, start: &str) -> bool {
        let pattern: Vec<Token> = self.tokens().collect();
        // For each position in the pattern, whether the text read so far can reach it.
        let mut places = vec![false; pattern.len() + 1];
        places[0] = true;
        skip_stars(&pattern, &mut places);
        for found in start.chars() {
            let mut next = vec![false; pattern.len() + 1];
            for (place, &wanted) in pattern.iter().enumerate().filter(|(place, _)| places[*place]) {
                if wanted == Token::Any {
                    next[place] = true;
                } else if wanted.accepts(found) {
                    next[place + 1] = true;
                }
            }
            skip_stars(&pattern, &mut next);
            places = next;
        }
        places[..pattern.len()].contains(&true)
    }
}

/// A `*` can match nothing, so the position after it is reachable too.
fn skip_stars(pattern: &[Token], places: &mut [bool]) {
    for (place, wanted) in pattern.iter().enumerate() {
        if *wanted == Token::Any && places[place] {
            places[place + 1] = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// The definition of matching, without optimization.
    fn naive(pattern: &[char], text: &[char]) -> bool {
        match (pattern.split_first(), text.split_first()) {
            (None, None) => true,
            (Some(('*', behind)), _) => (0..=text.len()).any(|taken| naive(behind, &text[taken..])),
            (Some((wanted, behind)), Some((found, rest))) => (*wanted == '?' || wanted == found) && naive(behind, rest),
            _ => false,
        }
    }

    fn chars(text: &str) -> Vec<char> {
        text.chars().collect()
    }

    #[test]
    fn stars_take_any_text_and_question_marks_one_character() {
        for (pattern, text, matches) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("*", "a/b", true),
            ("a*c", "abcbc", true),
            ("a*c", "abcb", false),
            ("?", "ü", true),
            ("?", "", false),
            ("?", "ab", false),
            ("logs/*/??.gz", "logs/a/b/01.gz", true),
            ("logs/*/??.gz", "logs/01.gz", false),
            ("a", "A", false),
            ("*a*b*", "xxbxxaxx", false),
        ] {
            assert_eq!(Pattern::new(pattern).matches(text), matches, "{pattern} {text}");
        }
    }

    #[test]
    fn what_can_go_on_behind_a_start() {
        for (pattern, start, can) in [
            ("bkt/*", "bkt/", true),
            ("bkt/a", "bkt/", true),
            ("bkt/", "bkt/", false),
            ("bkt", "bkt/", false),
            ("bkt*", "bkt/", true),
            ("*", "bkt/", true),
            ("b?t/x", "bkt/", true),
            ("other/*", "bkt/", false),
            ("*/y", "bkt/", true),
        ] {
            assert_eq!(Pattern::new(pattern).matches_beyond(start), can, "{pattern} {start}");
        }
    }

    proptest! {
        #[test]
        fn a_literal_matches_only_itself(literal in r"[a*?\\]{0,4}", text in r"[a*?\\]{0,4}") {
            prop_assert_eq!(Pattern::literal(&literal).matches(&text), literal == text);
        }

        #[test]
        fn matching_is_what_it_means(pattern in r"[ab*?\\]{0,9}", text in r"[abü\\]{0,9}") {
            prop_assert_eq!(Pattern::new(&pattern).matches(&text), naive(&chars(&pattern), &chars(&text)));
        }

        #[test]
        fn a_text_matches_itself_and_what_a_star_puts_for_a_part_of_it(
            start in "[a-c/]{0,6}", part in "[a-c/]{0,6}", end in "[a-c/]{0,6}",
        ) {
            let text = format!("{start}{part}{end}");
            prop_assert!(Pattern::new(&text).matches(&text));
            let starred = format!("{start}*{end}");
            prop_assert!(Pattern::new(&starred).matches(&text));
        }

        #[test]
        fn going_on_is_matching_something_longer(pattern in "[ab*?]{0,5}", start in "[ab]{0,3}") {
            // Patterns of up to five characters need no longer texts to tell them apart.
            let can = texts(6).any(|more| naive(&chars(&pattern), &chars(&format!("{start}{more}"))));
            prop_assert_eq!(Pattern::new(&pattern).matches_beyond(&start), can);
        }
    }

    /// All texts of `a` and `b` that have between one and `len` characters.
    fn texts(len: u32) -> impl Iterator<Item = String> {
        (1..=len).flat_map(|len| {
            (0..1_u32 << len).map(move |bits| (0..len).map(|n| if bits >> n & 1 == 1 { 'b' } else { 'a' }).collect())
        })
    }
}
