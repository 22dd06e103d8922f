//! Decides whether the kit that was written last is out of date.

use std::collections::BTreeMap;

use api::backups::Backups;
use serde_json::{Value, json};

use crate::console::escaped;
use crate::settings::cluster_file::{ClusterFile, Digest};

/// The names in the cluster's record of a kit.
const ID: &str = "id";
const MEMBERS: &str = "cluster_file_members";
const SETTINGS: &str = "cluster_file_settings";
const ADVICE: &str = "run `entangle kit write FILE` on a member, and store that file away from the cluster";

#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::commands) enum KitState {
    /// A kit is made from the schedule.
    NoSchedule,
    Missing,
    Current {
        id: String,
        created_ms: u64,
    },
    Outdated {
        id: String,
        created_ms: u64,
        reason: String,
    },
}

impl KitState {
    /// Only a host with a cluster `file` can tell that the kit has another.
    pub(in crate::commands) fn of(backups: &Backups, file: Option<&ClusterFile>) -> Self {
        if backups.schedule.is_none() {
            return Self::NoSchedule;
        }
        let Some(kit) = &backups.kit else { return Self::Missing };
        let (id, created_ms) =
            (kit.inputs.get(ID).map_or_else(|| "without an ID".to_owned(), |id| escaped(id)), kit.written_ms);
        let present = inputs("", file.map(ClusterFile::digest));
        let differs = |name: &str| present.get(name).is_some_and(|digest| kit.inputs.get(name) != Some(digest));
        let reason = if !kit.current {
            "the repository, its credentials or the backup key have changed"
        } else if differs(MEMBERS) && !kit.inputs.contains_key(MEMBERS) {
            "it has no cluster file"
        } else if differs(MEMBERS) {
            "this host's cluster file has other members"
        } else if differs(SETTINGS) {
            "this host's cluster file has other settings"
        } else {
            return Self::Current { id, created_ms };
        };
        Self::Outdated { id, created_ms, reason: reason.to_owned() }
    }

    /// What is wrong, and what to do.
    pub(in crate::commands) fn warning(&self) -> Option<String> {
        match self {
            Self::NoSchedule | Self::Current { .. } => None,
            Self::Missing => Some(format!(
                "no recovery kit was written, and the backups cannot be restored without their key; {ADVICE}"
            )),
            Self::Outdated { reason, .. } => Some(format!("the recovery kit is out of date: {reason}; {ADVICE}")),
        }
    }

    pub(in crate::commands) fn json(&self) -> Value {
        match self {
            Self::NoSchedule => json!({ "state": "no_schedule" }),
            Self::Missing => json!({ "state": "missing" }),
            Self::Current { id, created_ms } => json!({ "state": "current", "id": id, "created_ms": created_ms }),
            Self::Outdated { id, created_ms, reason } => {
                json!({ "state": "outdated", "id": id, "created_ms": created_ms, "reason": reason })
            }
        }
    }
}

/// What the cluster records of a kit, beside the digest of its secrets.
pub(super) fn inputs(id: &str, file: Option<Digest>) -> BTreeMap<String, String> {
    let digests = file.into_iter().flat_map(|digest| [(MEMBERS, digest.members), (SETTINGS, digest.settings)]);
    let digests = digests.map(|(name, digest)| (name.to_owned(), format!("{digest:08x}")));
    digests.chain([(ID.to_owned(), id.to_owned())]).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::path::Path;

    use api::backups::{Kit, Schedule};

    use super::*;

    #[test]
    fn a_kit_is_out_of_date_once_anything_in_it_has_changed() {
        let text = "tls = \"off\"\n[members]\na = { region = \"london\", address = \"a.example\" }\n";
        let file = |from: &str, to: &str| ClusterFile::from_text(&text.replace(from, to), Path::new("f")).unwrap();
        let (same, mut backups) = (file("\n", " # a comment\n"), Backups::default());
        assert_eq!(KitState::of(&backups, None), KitState::NoSchedule);
        backups.schedule = Some(Schedule::new("/backups", 60));
        assert_eq!(KitState::of(&backups, None), KitState::Missing);

        let mut warning = |current, written: Option<&ClusterFile>, present: Option<&ClusterFile>| {
            let mut kit = Kit::default();
            (kit.current, kit.inputs) = (current, inputs("1", written.map(ClusterFile::digest)));
            backups.kit = Some(kit);
            KitState::of(&backups, present).warning().unwrap_or_default()
        };
        assert_eq!(warning(true, Some(&file("a =", "a  =")), Some(&same)), "");
        assert_eq!(warning(true, Some(&same), None), "");
        assert!(warning(false, Some(&same), None).contains("its credentials"));
        assert!(warning(true, None, Some(&same)).contains("no cluster file"));
        assert!(warning(true, Some(&same), Some(&file("london", "paris"))).contains("other members"));
        assert!(warning(true, Some(&same), Some(&file("[m", "data = \"/srv\"\n[m"))).contains("other settings"));
    }
}
