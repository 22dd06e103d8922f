//! The rows of bucket notifications, and their keys.

use minicbor::{Decode, Encode};
use types::OrderKey;
use types::notify::{Progress, Rule, Target};

use super::codec::Row;

pub(crate) const TARGET: &[u8] = b"Nt";
pub(crate) const PROGRESS: &[u8] = b"Np";
pub(crate) const RULES: &[u8] = b"Nr";

/// A target (`Nt`).
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub struct TargetRow {
    /// The command that defined or last replaced it.
    #[n(0)]
    pub order: OrderKey,
    /// The target.
    #[n(1)]
    pub target: Target,
}

row!(TargetRow, "notification target");

/// The rule sets of a bucket (`Nr`), oldest first, each with the command that set it. The last one is current.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub struct RulesRow(#[n(0)] pub Vec<(OrderKey, Vec<Rule>)>);

impl RulesRow {
    /// The current rules.
    #[must_use]
    pub fn current(&self) -> &[Rule] {
        self.0.last().map_or(&[], |(_, rules)| rules)
    }

    /// The rules that apply to the write with this order key.
    #[must_use]
    pub fn at(&self, order: OrderKey) -> &[Rule] {
        self.0.iter().rfind(|(since, _)| *since < order).map_or(&[], |(_, rules)| rules)
    }
}

row!(RulesRow, "notification rules");
row!(Progress, "notification progress");

pub(crate) fn target_key(name: &str) -> Vec<u8> {
    named(TARGET, name)
}

pub(crate) fn rules_key(bucket: &str) -> Vec<u8> {
    named(RULES, bucket)
}

pub(crate) fn named(kind: &[u8], name: &str) -> Vec<u8> {
    [kind, name.as_bytes()].concat()
}
