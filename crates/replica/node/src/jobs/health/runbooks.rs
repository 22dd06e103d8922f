//! The page of the manual that each health problem points to.
//!
//! The path is part of the problem's text, so that it reaches other groups, the console, the operator and older clients.

use crate::net::health::HealthState;

/// A path in the manual, which has no fixed address.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Runbook(&'static str);

pub(super) const AFTER_RESTORE: Runbook = Runbook("docs/groups.md#after-a-restore");
pub(super) const CUT_OFF_GROUP: Runbook = Runbook("docs/groups.md#when-a-group-is-cut-off");
pub(super) const DAMAGED_DATA: Runbook = Runbook("docs/runbooks/damaged-data.md");
pub(super) const DIFFERENT_HISTORIES: Runbook = Runbook("docs/troubleshooting.md#writes-that-only-one-member-has");
pub(super) const ERASURE_CODING: Runbook = Runbook("docs/storage.md#erasure-coding");
pub(super) const FAILED_UPGRADE: Runbook = Runbook("docs/runbooks/failed-upgrade.md");
pub(super) const FAILING_VAULT: Runbook = Runbook("docs/troubleshooting.md#entanglevaultfailing");
pub(super) const FAULTY_JOB: Runbook = Runbook("docs/health.md#job-states");
pub(super) const FORMING_GROUP: Runbook = Runbook("docs/groups.md#add-a-group");
pub(super) const FULL_CLUSTER: Runbook = Runbook("docs/runbooks/full-cluster.md");
pub(super) const LAGGING_MEMBER: Runbook = Runbook("docs/runbooks/slow-disk.md#a-member-is-lagging");
pub(super) const LOST_CLUSTER: Runbook = Runbook("docs/runbooks/lost-cluster.md");
pub(super) const LOST_DISK: Runbook = Runbook("docs/runbooks/lost-disk.md");
pub(super) const LOST_GROUP: Runbook = Runbook("docs/runbooks/lost-group.md");
pub(super) const LOST_HOST: Runbook = Runbook("docs/runbooks/lost-host.md");
pub(super) const LOST_KEY_SERVICE: Runbook = Runbook("docs/runbooks/lost-key-service.md");
pub(super) const LOST_QUORUM: Runbook = Runbook("docs/runbooks/lost-quorum.md");
pub(super) const MOVING: Runbook = Runbook("docs/groups.md#move-a-bucket");
pub(super) const NOT_READY: Runbook = Runbook("docs/troubleshooting.md#requests-fail-with-503");
pub(super) const OTHER_REGION: Runbook = Runbook("docs/cluster.md#on-separate-machines");
pub(super) const PLACEMENT: Runbook = Runbook("docs/storage.md#placement");
pub(super) const REGION_LOSS: Runbook = Runbook("docs/health.md#the-loss-of-a-region");
pub(super) const RELAYED: Runbook = Runbook("docs/health.md#members-that-depend-on-a-relay");
pub(super) const RESTORED_MOVES: Runbook = Runbook("docs/groups.md#backups-and-restores");
pub(super) const RESTORED_ROOT: Runbook = Runbook("docs/groups.md#a-restored-root");
pub(super) const SCHEDULED_BACKUPS: Runbook = Runbook("docs/backup.md#when-a-scheduled-task-fails");
pub(super) const SEALED_KEYS: Runbook = Runbook("docs/encryption.md#states-of-a-seal");
pub(super) const SLOW_DISK: Runbook = Runbook("docs/runbooks/slow-disk.md");
pub(super) const UNKNOWN_HEALTH: Runbook = Runbook("docs/health.md#states");
pub(super) const UNUSABLE_KMS_KEY: Runbook = Runbook("docs/encryption.md#when-a-key-cannot-be-used");
pub(super) const UPGRADING: Runbook = Runbook("docs/upgrading.md");

impl Runbook {
    pub(super) fn problem(self, state: HealthState, text: impl AsRef<str>) -> Problem {
        Problem { state, text: format!("{}; see {}", text.as_ref(), self.0) }
    }
}

/// One reason why a group is not healthy. Only [`Runbook::problem`] makes one, so none lacks a page.
#[derive(Clone)]
pub(super) struct Problem {
    pub(super) state: HealthState,
    text: String,
}

impl Problem {
    pub(super) fn into_text(self) -> String {
        self.text
    }
}
