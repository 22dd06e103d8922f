//! C2SP `tlog-policy`: the policy of a group. The crate `verify` reads policies and checks with them.

pub use ::verify::policy::{Accepted, CheckError, Log, POLICY_ITEMS_MAX, POLICY_LEN_MAX, Policy, PolicyError, Witness};
use types::command::Member;
use types::{Epoch, ReplicaId};

use crate::checkpoint::is_origin;
use crate::note::{KeyKind, VerifierKey};

/// The policy of a group whose members sign its one log each with a key of their own: these log keys, the members as
/// witnesses `r<N>`, and `quorum` of them.
pub fn of_group(origin: &str, members: &[Member], quorum: u32) -> Result<Policy, PolicyError> {
    let names: Vec<ReplicaId> = members.iter().map(|member| member.replica).collect();
    of_some(origin, members, ("members", &names, quorum))
}

/// The policy of one epoch of such a group: `quorum` of the members of that epoch, which are a group named `epoch-<N>`. Others that
/// are known are witnesses who do not count: those who were members before, and those who will be.
pub fn of_epoch(
    origin: &str,
    known: &[Member],
    (epoch, members): (Epoch, &[ReplicaId]),
    quorum: u32,
) -> Result<Policy, PolicyError> {
    of_some(origin, known, (&format!("epoch-{epoch}"), members, quorum))
}

/// The group of a policy that takes its quorum of the members and, besides, enough witnesses outside the cluster.
pub const WITNESSED: &str = "witnessed";
/// The group of those witnesses.
const OUTSIDE: &str = "outside";

/// A policy that also knows witnesses outside the cluster, with their URLs. Its quorum stays what it is; `count` of them are the group
/// `outside`, and that together with the quorum the group [`WITNESSED`], which a reader may ask for ([`asking`]).
pub fn with_witnesses(
    policy: &Policy,
    witnesses: &[(VerifierKey, String)],
    count: usize,
) -> Result<Policy, PolicyError> {
    let text = policy.to_string();
    let Some((rules, quorum)) = text.trim_end().rsplit_once("quorum ").filter(|_| !witnesses.is_empty()) else {
        return Ok(policy.clone());
    };
    let mut text = rules.to_owned();
    for (number, (key, url)) in witnesses.iter().enumerate() {
        text.push_str(&format!("witness w{} {key} {url}\n", number + 1));
    }
    let names: Vec<String> = (1..=witnesses.len()).map(|number| format!("w{number}")).collect();
    text.push_str(&format!("group {OUTSIDE} {count} {}\n", names.join(" ")));
    text.push_str(&format!("group {WITNESSED} all {quorum} {OUTSIDE}\nquorum {quorum}\n"));
    Policy::from_bytes(text.as_bytes())
}

/// The same policy with another of its groups as the quorum; `None` if it has none of that name.
#[must_use]
pub fn asking(policy: &Policy, group: &str) -> Option<Policy> {
    let text = policy.to_string();
    let (rules, _) = text.rsplit_once("quorum ")?;
    Policy::from_bytes(format!("{rules}quorum {group}\n").as_bytes()).ok()
}

/// The same policy, which takes `count` witnesses outside the cluster besides its quorum; `None` if it does not know so many.
#[must_use]
pub fn asking_witnesses(policy: &Policy, count: usize) -> Option<Policy> {
    let group = format!("group {OUTSIDE} ");
    let mut text = String::new();
    for line in asking(policy, WITNESSED)?.to_string().lines() {
        match line.strip_prefix(&group).and_then(|rest| rest.split_once(' ')) {
            Some((_, names)) => text.push_str(&format!("{group}{count} {names}\n")),
            None => text.push_str(&format!("{line}\n")),
        }
    }
    Policy::from_bytes(text.as_bytes()).ok()
}

/// The epoch of a policy, and the name of the group of its members; `None` unless it has one such group.
#[must_use]
pub fn epoch_of(policy: &Policy) -> Option<(Epoch, String)> {
    let text = policy.to_string();
    let mut groups = text.lines().filter_map(|line| {
        let (name, _) = line.strip_prefix("group ")?.split_once(' ')?;
        let epoch = if name == "members" { 1 } else { name.strip_prefix("epoch-")?.parse().ok()? };
        Some((Epoch(epoch), name.to_owned()))
    });
    groups.next().filter(|_| groups.next().is_none())
}

/// The members of `next` in place of those of `before`, whose other witnesses, groups and quorum stay.
pub fn with_rules_of(next: &Policy, before: &Policy) -> Result<Policy, PolicyError> {
    let ((_, new), (_, old)) = epoch_of(next).zip(epoch_of(before)).ok_or(PolicyError::Quorum)?;
    let mut text = next.to_string().replace(&format!("quorum {new}\n"), "");
    for line in before.to_string().lines() {
        let words: Vec<&str> = line.split(' ').map(|word| if word == old { &new } else { word }).collect();
        let is_of_members = match words[..] {
            ["log", ..] => true,
            ["witness", name, ..] => name.strip_prefix('r').is_some_and(|number| number.parse::<u32>().is_ok()),
            ["group", name, ..] => name == new,
            _ => false,
        };
        if !is_of_members {
            text.push_str(&format!("{}\n", words.join(" ")));
        }
    }
    Policy::from_bytes(text.as_bytes())
}

fn of_some(
    origin: &str,
    members: &[Member],
    (group, counted, quorum): (&str, &[ReplicaId], u32),
) -> Result<Policy, PolicyError> {
    if !is_origin(origin) {
        return Err(PolicyError::Origin);
    }
    let mut text = String::new();
    for (number, member) in members.iter().enumerate() {
        let key = VerifierKey::new(origin, KeyKind::Ed25519, &member.key)
            .map_err(|error| PolicyError::Key(number + 1, error))?;
        text.push_str(&format!("log {key}\n"));
    }
    for (number, member) in members.iter().enumerate() {
        let key = VerifierKey::new(&member.name, KeyKind::Cosignature, &member.key)
            .map_err(|error| PolicyError::Key(members.len() + number + 1, error))?;
        text.push_str(&format!("witness r{} {key}\n", member.replica));
    }
    let names: Vec<String> = counted.iter().map(|replica| format!("r{replica}")).collect();
    text.push_str(&format!("group {group} {quorum} {}\nquorum {group}\n", names.join(" ")));
    Policy::from_bytes(text.as_bytes())
}
