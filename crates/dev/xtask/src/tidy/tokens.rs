//! Splits Rust source into words and punctuation, without comments and literals, for checks that text search would get wrong.

/// A word, `::`, `->`, or one other character.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Token<'a> {
    pub(super) text: &'a str,
    /// Counted from 1.
    pub(super) line: usize,
}

/// The tokens of a file. A string or character literal becomes the single token `"`.
pub(super) fn tokens(source: &str) -> Vec<Token<'_>> {
    let (mut tokens, mut rest, mut line) = (Vec::new(), source, 1);
    while let Some(first) = rest.chars().next() {
        let (len, text) = if first.is_whitespace() {
            (first.len_utf8(), None)
        } else if let Some(len) = comment_len(rest) {
            (len, None)
        } else if let Some(len) = literal_len(rest) {
            (len, Some("\""))
        } else {
            let len = match rest.find(|c| !is_word_char(c)).unwrap_or(rest.len()) {
                0 if rest.starts_with("::") || rest.starts_with("->") => 2,
                0 => first.len_utf8(),
                word => word,
            };
            (len, Some(&rest[..len]))
        };
        tokens.extend(text.map(|text| Token { text, line }));
        line += rest[..len].matches('\n').count();
        rest = &rest[len..];
    }
    tokens
}

/// Whether the tokens begin with these texts.
pub(super) fn starts_with(tokens: &[Token<'_>], texts: &[&str]) -> bool {
    tokens.iter().map(|token| token.text).take(texts.len()).eq(texts.iter().copied())
}

/// The index of the bracket that closes the one at `open`, or the end.
pub(super) fn closing(tokens: &[Token<'_>], open: usize) -> usize {
    let mut depth = 0_usize;
    let closes = |token: &Token<'_>| {
        match token.text {
            "(" | "[" | "{" => depth += 1,
            ")" | "]" | "}" => depth = depth.saturating_sub(1),
            _ => {}
        }
        depth == 0
    };
    tokens[open..].iter().position(closes).map_or(tokens.len(), |len| open + len)
}

pub(super) fn is_word_char(c: char) -> bool {
    c.is_alphanumeric() || c == '_'
}

fn comment_len(text: &str) -> Option<usize> {
    if text.starts_with("//") {
        return Some(text.find('\n').unwrap_or(text.len()));
    }
    if !text.starts_with("/*") {
        return None;
    }
    let (mut depth, mut at) = (1, 2);
    while depth > 0 && at < text.len() {
        (depth, at) = match &text.as_bytes()[at..] {
            [b'/', b'*', ..] => (depth + 1, at + 2),
            [b'*', b'/', ..] => (depth - 1, at + 2),
            _ => (depth, at + 1),
        };
    }
    Some(at)
}

fn literal_len(text: &str) -> Option<usize> {
    if let Some(raw) = ["r", "br", "cr"].iter().find_map(|prefix| text.strip_prefix(prefix)) {
        let quoted = raw.trim_start_matches('#');
        let content = quoted.strip_prefix('"')?;
        let end = format!("\"{}", &raw[..raw.len() - quoted.len()]);
        return Some(content.find(&end).map_or(text.len(), |len| text.len() - content.len() + len + end.len()));
    }
    let mut chars = text.chars();
    let quote = match (chars.next()?, chars.next(), chars.next()) {
        ('"', ..) => b'"',
        // Anything else after an apostrophe is a lifetime or a label.
        ('\'', Some('\\'), _) | ('\'', _, Some('\'')) => b'\'',
        _ => return None,
    };
    let mut at = 1;
    while let Some(&byte) = text.as_bytes().get(at) {
        if byte == quote {
            return Some(at + 1);
        }
        at += if byte == b'\\' { 2 } else { 1 };
    }
    Some(text.len())
}
