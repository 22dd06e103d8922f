//! Words the problems of the members' seals and KMS keys.

use std::collections::BTreeMap;

use super::facts::Facts;
use super::needed_keys;
use super::runbooks::{self, Problem};
use crate::host::key_seal::SealState;
use crate::net::health::HealthState::Degraded;

pub(super) fn seal_problems(facts: &Facts) -> Vec<Problem> {
    let is_any_sealed = facts.pulses.values().any(|pulse| pulse.seal != SealState::Plain);
    let mut problems = Vec::new();
    for (member, pulse) in facts.pulses.iter().filter(|_| is_any_sealed) {
        let name = facts.label(*member);
        let text = match pulse.seal {
            SealState::Sealed => continue,
            SealState::Plain => format!("the keys of {name} are not sealed, unlike those of other members"),
            SealState::Incomplete => format!("the seal of {name} is incomplete (`entangle seal status` shows why)"),
            SealState::Recovery => format!("{name} has the private recovery key in seal.recovery_file"),
            SealState::Blocked => {
                format!("{name} could not open its sealed keys at its next start, so do not restart it")
            }
        };
        let runbook = if pulse.seal == SealState::Blocked { runbooks::LOST_KEY_SERVICE } else { runbooks::SEALED_KEYS };
        problems.push(runbook.problem(Degraded, text));
    }
    problems
}

/// An unusable key lowers no figure: the stored bytes of its objects are whole.
pub(super) fn kms_problems(facts: &Facts) -> Vec<Problem> {
    let mut members = BTreeMap::<_, Vec<String>>::new();
    for (member, pulse) in &facts.pulses {
        for fault in &pulse.kms_faults {
            members.entry(fault).or_default().push(facts.label(*member));
        }
    }
    let texts = members.iter().map(|((key, state), names)| {
        let (all, first) = (names.join(", "), &names[0]);
        format!("the KMS key {key} is {state} at {all} (`entangle kms list --node {first}` shows why)")
    });
    texts
        .map(|text| runbooks::UNUSABLE_KMS_KEY.problem(Degraded, text))
        .chain(needed_keys::problems(&facts.pulses, &|member| facts.label(member)))
        .chain(facts.default_key_problem.clone())
        .collect()
}
