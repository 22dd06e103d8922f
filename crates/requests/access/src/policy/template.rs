//! Patterns with policy variables, such as `home/${aws:username}/*`.

use std::borrow::Cow;

use super::PolicyQuery;
use super::document::{Node, Notes, Read};
use super::key::{Key, Kind};
use crate::limits::POLICY_REQUEST_VARIABLES_MAX;
use crate::pattern::Pattern;

/// A resource or a condition value of a policy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Template {
    Fixed(Pattern),
    Varying(Vec<Part>, Comparison),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Part {
    Fixed(Pattern),
    /// A key, and the default for a request without a value.
    Variable(Key, Option<String>),
}

/// How a template is compared with a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Comparison {
    /// `*` and `?` are wildcards.
    Like,
    Equals,
    /// The text must be in lower case.
    EqualsIgnoreCase,
    /// With wildcards. The text must be in lower case.
    LikeIgnoreCase,
}

impl Comparison {
    pub(super) fn ignores_case(self) -> bool {
        matches!(self, Self::EqualsIgnoreCase | Self::LikeIgnoreCase)
    }

    /// The pattern for text that the policy has outside of variables.
    fn pattern(self, text: &str) -> Pattern {
        match self {
            Self::Like => Pattern::new(text),
            Self::LikeIgnoreCase => Pattern::new(&text.to_lowercase()),
            Self::Equals | Self::EqualsIgnoreCase => self.literal(text),
        }
    }

    /// The pattern for the value of a variable. It has no wildcards, or a caller could widen its own rights with a `*`.
    fn literal(self, text: &str) -> Pattern {
        if self.ignores_case() { Pattern::literal(&text.to_lowercase()) } else { Pattern::literal(text) }
    }
}

impl Template {
    /// A template in which `${...}` is ordinary text.
    pub(super) fn fixed(text: &str, comparison: Comparison) -> Self {
        Self::Fixed(comparison.pattern(text))
    }

    pub(super) fn read(text: &str, comparison: Comparison, place: &str, notes: &mut Notes) -> Read<Self> {
        if !text.contains("${") {
            return Ok(Self::fixed(text, comparison));
        }
        let wrong = |reason: &str| Node::wrong_at(place, reason);
        if !notes.allows_variables {
            return Err(wrong(r#"${...} is a variable only in a policy with "Version": "2012-10-17""#));
        }
        let (mut parts, mut rest) = (Vec::new(), text);
        while let Some((before, inside)) = rest.split_once("${") {
            let unclosed = || wrong("a variable has no closing brace; write ${$}{ for the text ${");
            let (variable, after) = inside.split_once('}').ok_or_else(unclosed)?;
            let unknown = || wrong(&format!("${{{variable}}} is not a supported variable"));
            let part = Part::read(variable, comparison).ok_or_else(unknown)?;
            if matches!(&part, Part::Variable(key, _) if !matches!(key, Key::Caller(_) | Key::ResourceAccount)) {
                notes.request_variables += 1;
                if notes.request_variables > POLICY_REQUEST_VARIABLES_MAX {
                    let limit = POLICY_REQUEST_VARIABLES_MAX;
                    return Err(wrong(&format!("at most {limit} variables may take their values from the request")));
                }
            }
            parts.extend([Part::Fixed(comparison.pattern(before)), part]);
            rest = after;
        }
        parts.push(Part::Fixed(comparison.pattern(rest)));
        notes.needs_version(6);
        Ok(Self::Varying(parts, comparison))
    }

    /// As in AWS, a template matches nothing if one of its variables has neither a value nor a default.
    pub(super) fn matches(&self, text: &str, query: &PolicyQuery<'_>) -> bool {
        self.expand(query).is_some_and(|pattern| pattern.matches(text))
    }

    /// The pattern for one request.
    pub(super) fn expand(&self, query: &PolicyQuery<'_>) -> Option<Cow<'_, Pattern>> {
        self.join(|key, default, comparison| Some(comparison.literal(key.value(query).as_deref().or(default)?)))
    }

    /// A pattern that matches whatever the template matches in some request.
    pub(super) fn widest(&self) -> Cow<'_, Pattern> {
        self.join(|_, _, _| Some(Pattern::new("*"))).unwrap_or_default()
    }

    fn join(&self, fill: impl Fn(&Key, Option<&str>, Comparison) -> Option<Pattern>) -> Option<Cow<'_, Pattern>> {
        let (parts, comparison) = match self {
            Self::Fixed(pattern) => return Some(Cow::Borrowed(pattern)),
            Self::Varying(parts, comparison) => (parts, *comparison),
        };
        let mut joined = Pattern::default();
        for part in parts {
            match part {
                Part::Fixed(pattern) => joined.push(pattern),
                Part::Variable(key, default) => joined.push(&fill(key, default.as_deref(), comparison)?),
            }
        }
        Some(Cow::Owned(joined))
    }

    pub(super) fn uses(&self, is_meant: fn(&Key) -> bool) -> bool {
        let Self::Varying(parts, _) = self else { return false };
        parts.iter().any(|part| matches!(part, Part::Variable(key, _) if is_meant(key)))
    }
}

impl Part {
    /// Reads what stands between `${` and `}`: a key, a key with a default as in `aws:username, 'guest'`, or an escaped character.
    fn read(text: &str, comparison: Comparison) -> Option<Self> {
        if matches!(text, "*" | "?" | "$") {
            return Some(Self::Fixed(comparison.literal(text)));
        }
        let (name, default) = match text.split_once(',') {
            Some((name, default)) => (name, Some(default.trim().strip_prefix('\'')?.strip_suffix('\'')?.to_owned())),
            None => (text, None),
        };
        let key = Key::named(name.trim())?;
        let has_one_text = key.kind() != Kind::Time && !matches!(key, Key::RequestTagKeys | Key::TlsVersion);
        has_one_text.then_some(Self::Variable(key, default))
    }
}
