//! What the parsers of all policy elements share: JSON values with their locations, errors, and notes on the whole document.

use super::json::Json;
use crate::limits::{POLICY_WARNING_LEN_MAX, POLICY_WARNINGS_MAX};

/// Why a policy is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{place}: {reason}")]
pub struct PolicyError {
    /// Where, as in `Statement[0].Action`.
    place: String,
    reason: String,
}

pub(super) type Read<T> = Result<T, PolicyError>;

/// A JSON value and its location in the document.
#[derive(Clone, Copy)]
pub(super) struct Node<'j, 'p> {
    pub(super) value: &'j Json,
    pub(super) place: &'p str,
}

/// What parsing finds out about a policy besides its statements.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Notes {
    /// The document has the `Version` in which `${...}` is a variable.
    pub(super) allows_variables: bool,
    /// How many variables take their values from the request.
    pub(super) request_variables: usize,
    /// The lowest cluster version whose members all read the policy as this build does.
    pub(super) cluster_version: u32,
    /// The parts that have no effect.
    pub(super) warnings: Vec<String>,
    /// The first reason to refuse the policy that earlier releases did not see.
    pub(super) defect: Option<PolicyError>,
}

impl Notes {
    pub(super) fn needs_version(&mut self, cluster_version: u32) {
        self.cluster_version = self.cluster_version.max(cluster_version);
    }

    pub(super) fn warn(&mut self, place: &str, text: &str) {
        if self.warnings.len() < POLICY_WARNINGS_MAX {
            self.warnings.push(format!("{place}: {text}").chars().take(POLICY_WARNING_LEN_MAX).collect());
        } else if self.warnings.len() == POLICY_WARNINGS_MAX {
            self.warnings.push("Policy: further warnings are left out".to_owned());
        }
    }

    /// Notes a mistake that earlier releases stored. A new policy is refused for it. A stored policy must stay readable, or it would
    /// deny everything after an upgrade.
    pub(super) fn tolerate(&mut self, error: PolicyError) {
        self.warn(&error.place, &error.reason);
        self.defect.get_or_insert(error);
    }
}

impl<'j> Node<'j, '_> {
    pub(super) fn wrong(self, reason: impl Into<String>) -> PolicyError {
        PolicyError { place: self.place.to_owned(), reason: reason.into() }
    }

    /// An error in a child of this value.
    pub(super) fn wrong_at(place: &str, reason: impl Into<String>) -> PolicyError {
        PolicyError { place: place.to_owned(), reason: reason.into() }
    }

    pub(super) fn text(self) -> Read<&'j str> {
        match self.value {
            Json::Text(text) => Ok(text),
            _ => Err(self.wrong("it is not a string")),
        }
    }

    /// The fields of an object, each with its name, location and value.
    pub(super) fn fields(self) -> Read<Vec<(&'j str, String, &'j Json)>> {
        let Json::Record(fields) = self.value else { return Err(self.wrong("it is not a JSON object")) };
        let below = |name: &str| match self.place {
            "Policy" => name.to_owned(),
            place => format!("{place}.{name}"),
        };
        Ok(fields.iter().map(|(name, value)| (name.as_str(), below(name), value)).collect())
    }

    /// The items of a list. A single value counts as a list of one.
    pub(super) fn items(self) -> Vec<(String, &'j Json)> {
        match self.value {
            Json::List(items) => {
                items.iter().enumerate().map(|(n, item)| (format!("{}[{n}]", self.place), item)).collect()
            }
            one => vec![(self.place.to_owned(), one)],
        }
    }

    /// One or more strings.
    pub(super) fn texts(self) -> Read<Vec<(String, &'j str)>> {
        let mut texts = Vec::new();
        for (place, value) in self.items() {
            let text = Node { value, place: &place }.text()?;
            texts.push((place, text));
        }
        if texts.is_empty() { Err(self.wrong("it is empty")) } else { Ok(texts) }
    }
}
