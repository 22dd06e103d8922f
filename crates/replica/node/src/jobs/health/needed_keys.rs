//! The stored versions whose KMS key a member cannot use.

use std::collections::BTreeMap;

use types::ReplicaId;

use super::runbooks::{Problem, UNUSABLE_KMS_KEY};
use crate::group::repair::pulse::Pulses;
use crate::net::health::HealthState::{Degraded, Unknown};

pub(super) fn problems(pulses: &Pulses, label: &dyn Fn(ReplicaId) -> String) -> Vec<Problem> {
    let (mut faults, mut pending) = (BTreeMap::<_, (u64, Vec<String>)>::new(), Vec::new());
    for (member, pulse) in pulses {
        pending.extend(pulse.needed_keys.is_pending.then(|| label(*member)));
        for (key, state, versions) in &pulse.needed_keys.faults {
            let (most, names) = faults.entry((key, state)).or_default();
            *most = (*most).max(*versions);
            names.push(label(*member));
        }
    }
    let describe = |((key, state), (versions, names)): (_, (u64, Vec<String>))| {
        let (need, all) = (if versions == 1 { "version needs" } else { "versions need" }, names.join(", "));
        let text = format!(
            "{versions} stored {need} the KMS key {key}, which is {state} at {all} (`entangle kms list --node {}` shows \
             why, and the buckets)",
            names[0]
        );
        UNUSABLE_KMS_KEY.problem(Degraded, text)
    };
    let unchecked = (!pending.is_empty()).then(|| {
        let text = format!("the KMS keys that stored versions need are not checked yet at {}", pending.join(", "));
        UNUSABLE_KMS_KEY.problem(Unknown, text)
    });
    faults.into_iter().map(describe).chain(unchecked).collect()
}
