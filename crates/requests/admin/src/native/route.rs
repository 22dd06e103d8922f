//! The table of native routes: the path of each, its name in logs and metrics, and the right that it needs.

use http::Method;
use types::Epoch;

use super::ROOT;
use super::rights::Right;

/// A request for a native route.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    Status,
    Activity,
    Timeline,
    Jobs,
    Checkpoint,
    Tile(&'a str),
    Policy,
    Handover(Epoch),
    Founding(u32),
    Receipt(&'a str),
    Proof(&'a str),
    Place(&'a str),
    Erasures,
    Erasure(&'a str),
    Keys,
    Key(&'a str),
    KeySecret(&'a str),
    SecretCheck(&'a str),
    AccessCheck,
    Strict,
    KmsKeys,
    KmsKey(&'a str),
    Roles,
    Role(&'a str),
    Rotation,
    Release,
    Log,
    Usage,
    Quota(&'a str),
    Snapshots(&'a str),
    InlineLimit(&'a str),
    LeadingSlash(&'a str),
    Groups,
    Group(&'a str),
    GroupNames,
    Moves,
    Move(&'a str),
    BucketGroups(&'a str),
    Locations,
    Location(&'a str),
    Members,
    Plan,
    Upgrade,
    Maintenance,
    Qkd,
    Gateways,
    Tokens,
    Token(&'a str),
    Backup,
    BackupSchedule(&'a str),
    LastBackup,
    Scrub,
    Storage,
    Disks,
    Seal,
    Targets,
    Replication,
    ReplicationCheck,
    Import(&'a str),
    Zones,
    Autopilot(&'a str),
    Watch,
    Transaction,
    Outcome,
}

impl<'a> Route<'a> {
    pub(super) fn of(path: &'a str) -> Option<Self> {
        let rest = path.strip_prefix(ROOT)?.strip_prefix("/v1/")?;
        Some(match rest {
            "status" => Self::Status,
            "activity" => Self::Activity,
            "timeline" => Self::Timeline,
            "jobs" => Self::Jobs,
            "checkpoint" => Self::Checkpoint,
            "policy" => Self::Policy,
            "keys" => Self::Keys,
            "access-check" => Self::AccessCheck,
            "strict" => Self::Strict,
            "kms-keys" => Self::KmsKeys,
            "roles" => Self::Roles,
            "rotation" => Self::Rotation,
            "release" => Self::Release,
            "log" => Self::Log,
            "usage" => Self::Usage,
            "groups" => Self::Groups,
            "group-names" => Self::GroupNames,
            "moves" => Self::Moves,
            "locations" => Self::Locations,
            "members" => Self::Members,
            "plan" => Self::Plan,
            "upgrade" => Self::Upgrade,
            "maintenance" => Self::Maintenance,
            "qkd" => Self::Qkd,
            "gateways" => Self::Gateways,
            "tokens" => Self::Tokens,
            "backup" => Self::Backup,
            "backup-schedule" => Self::BackupSchedule(""),
            "last-backup" => Self::LastBackup,
            "scrub" => Self::Scrub,
            "storage" => Self::Storage,
            "disks" => Self::Disks,
            "seal" => Self::Seal,
            "targets" => Self::Targets,
            "replication" => Self::Replication,
            "erasures" => Self::Erasures,
            "zones" => Self::Zones,
            "autopilot" => Self::Autopilot(""),
            "watch" => Self::Watch,
            "txn" => Self::Transaction,
            "outcome" => Self::Outcome,
            _ if rest.starts_with("tile/") => Self::Tile(rest),
            _ => match rest.split_once('/') {
                Some(("receipt", object)) => Self::Receipt(object),
                Some(("handover", epoch)) => Self::Handover(Epoch(epoch.parse().ok()?)),
                Some(("founding", group)) => Self::Founding(group.parse().ok()?),
                Some(("proof", order)) => Self::Proof(order),
                Some(("place", order)) => Self::Place(order),
                Some(("erasures", order)) => Self::Erasure(order),
                Some(("groups", path)) => Self::Group(path),
                Some(("bucket-groups", bucket)) => Self::BucketGroups(bucket),
                Some(("moves", bucket)) => Self::Move(bucket),
                Some(("locations", name)) => Self::Location(name),
                Some(("tokens", id)) => Self::Token(id),
                Some(("keys", key)) => match key.rsplit_once('/') {
                    Some((key, "secret")) => Self::KeySecret(key),
                    Some((key, "secret-check")) => Self::SecretCheck(key),
                    _ => Self::Key(key),
                },
                Some(("kms-keys", name)) => Self::KmsKey(name),
                Some(("roles", name)) => Self::Role(name),
                Some(("quotas", bucket)) => Self::Quota(bucket),
                Some(("snapshots", path)) => Self::Snapshots(path),
                Some(("imports", bucket)) => Self::Import(bucket),
                Some(("inline-limits", bucket)) => Self::InlineLimit(bucket),
                Some(("leading-slashes", bucket)) => Self::LeadingSlash(bucket),
                Some(("backup-schedule", part @ ("run" | "secrets" | "kit" | "drill" | "keep-key"))) => {
                    Self::BackupSchedule(part)
                }
                Some(("replication", "check")) => Self::ReplicationCheck,
                Some(("autopilot", part)) => Self::Autopilot(part),
                _ => return None,
            },
        })
    }

    pub(super) fn operation(self) -> &'static str {
        match self {
            Self::Status | Self::Gateways => "NativeStatus",
            Self::Activity => "NativeActivity",
            Self::Timeline => "NativeTimeline",
            Self::Plan => "NativePlan",
            Self::Jobs => "NativeJobs",
            Self::Checkpoint => "NativeCheckpoint",
            Self::Tile(_) => "NativeTile",
            Self::Policy | Self::Handover(_) | Self::Founding(_) => "NativePolicy",
            Self::Receipt(_) => "NativeReceipt",
            Self::Proof(_) => "NativeProof",
            Self::Place(_) => "NativePlace",
            Self::Erasures | Self::Erasure(_) => "NativeErasure",
            Self::Keys | Self::Key(_) | Self::KeySecret(_) | Self::SecretCheck(_) | Self::Strict => "NativeKeys",
            Self::KmsKeys | Self::KmsKey(_) => "NativeKmsKeys",
            Self::Roles | Self::Role(_) => "NativeRoles",
            Self::AccessCheck => "NativeAccessCheck",
            Self::Rotation => "NativeRotation",
            Self::Release => "NativeRelease",
            Self::Log => "NativeLog",
            Self::Usage => "NativeUsage",
            Self::Quota(_) => "NativeQuota",
            Self::Snapshots(_) => "NativeSnapshots",
            Self::InlineLimit(_) => "NativeInlineLimit",
            Self::LeadingSlash(_) => "NativeLeadingSlash",
            Self::Groups | Self::Group(_) | Self::GroupNames | Self::BucketGroups(_) => "NativeGroups",
            Self::Moves | Self::Move(_) => "NativeMoves",
            Self::Locations | Self::Location(_) => "NativeLocations",
            Self::Members | Self::Upgrade | Self::Maintenance | Self::Qkd => "NativeMembers",
            Self::Tokens | Self::Token(_) => "NativeTokens",
            Self::Backup | Self::BackupSchedule(_) | Self::LastBackup => "NativeBackup",
            Self::Scrub => "NativeScrub",
            Self::Storage | Self::Disks => "NativeStorage",
            Self::Seal => "NativeSeal",
            Self::Targets => "NativeTargets",
            Self::Replication | Self::ReplicationCheck => "NativeReplication",
            Self::Import(_) => "NativeImport",
            Self::Zones => "NativeZones",
            Self::Autopilot(_) => "NativeAutopilot",
            Self::Watch => "NativeWatch",
            Self::Transaction => "NativeTransaction",
            Self::Outcome => "NativeOutcome",
        }
    }

    /// Whether the route belongs to the data API, which every gateway offers.
    pub(super) fn is_data(self) -> bool {
        self.is_ledger()
            || matches!(self, Self::Policy | Self::Handover(_) | Self::Founding(_) | Self::Receipt(_))
            || matches!(self, Self::Watch | Self::Transaction | Self::Outcome | Self::Usage | Self::Snapshots(_))
            || self == Self::GroupNames
    }

    /// The right that the route needs. A new route also needs a row in `frontend`'s `tests/s3/matrix.rs`.
    pub(super) fn right(self) -> Right {
        match self {
            Self::Checkpoint | Self::Policy | Self::Handover(_) | Self::Proof(_) | Self::Place(_) => {
                Right::Authenticated
            }
            Self::Transaction | Self::Outcome | Self::Receipt(_) | Self::Watch | Self::Usage => Right::PerResource,
            Self::Founding(_) | Self::GroupNames => Right::Authenticated,
            Self::Snapshots(_) => Right::PerResource,
            Self::SecretCheck(_) => Right::Administer,
            Self::Status | Self::Tile(_) | Self::Members | Self::Zones | Self::Erasure(_) => Right::MonitorToRead,
            Self::Maintenance | Self::Qkd | Self::Storage | Self::Disks | Self::Activity => Right::MonitorToRead,
            Self::Groups | Self::BucketGroups(_) | Self::Locations | Self::Moves | Self::Jobs => Right::MonitorToRead,
            Self::Timeline | Self::Gateways | Self::Strict | Self::Plan => Right::MonitorToRead,
            Self::Group(_) | Self::Location(_) | Self::Move(_) => Right::Administer,
            Self::Backup | Self::AccessCheck | Self::Import(_) | Self::InlineLimit(_) | Self::LeadingSlash(_) => {
                Right::Administer
            }
            Self::Scrub | Self::Autopilot(_) | Self::Tokens | Self::Token(_) => Right::Administer,
            Self::Keys | Self::Key(_) | Self::Roles | Self::Role(_) | Self::Targets => Right::MonitorToRead,
            Self::Erasures | Self::KeySecret(_) | Self::Rotation | Self::Release | Self::Log | Self::Quota(_) => {
                Right::Administer
            }
            Self::LastBackup | Self::Seal | Self::BackupSchedule("") => Right::MonitorToRead,
            Self::BackupSchedule(_) => Right::Administer,
            Self::KmsKeys | Self::KmsKey(_) => Right::MonitorToRead,
            Self::Replication => Right::MonitorToRead,
            Self::Upgrade | Self::ReplicationCheck => Right::Administer,
        }
    }

    /// Whether a scheduled backup may make this request. It may make no other.
    pub(super) fn serves_backup(self, method: &Method) -> bool {
        match self {
            Self::Status | Self::Groups | Self::GroupNames | Self::Moves => *method == Method::GET,
            Self::Backup | Self::LastBackup => *method == Method::POST,
            _ => false,
        }
    }

    /// Whether a change on this route can take several commands, or requests to several groups (`docs/troubleshooting.md#interrupted-changes`).
    pub(super) fn has_several_steps(self) -> bool {
        matches!(self, Self::Members | Self::Maintenance | Self::Rotation | Self::Erasures | Self::Group(_))
            || matches!(self, Self::Storage | Self::Disks | Self::Seal | Self::Targets | Self::Upgrade)
            || self == Self::Replication
            || matches!(self, Self::Snapshots(path) if !path.ends_with("/diff"))
    }

    /// Whether the route shows settings of the cluster, and must respond without a quorum too.
    pub(super) fn reads_local_settings(self) -> bool {
        matches!(self, Self::Members | Self::Zones | Self::Keys | Self::Policy | Self::Handover(_) | Self::LastBackup)
            || matches!(self, Self::Plan | Self::BackupSchedule("") | Self::Replication)
    }

    /// Whether a GET shows only the state of the cluster, and nothing of objects, access keys or rules.
    pub(super) fn shows_health(self) -> bool {
        matches!(self, Self::Status | Self::Jobs | Self::Gateways | Self::Members | Self::Maintenance | Self::Plan)
            || matches!(self, Self::Groups | Self::GroupNames | Self::Locations | Self::Moves)
            || matches!(self, Self::Checkpoint | Self::Policy | Self::Handover(_) | Self::Founding(_))
    }

    /// Whether anonymous clients may read the route when the ledger is public.
    pub(super) fn is_ledger(self) -> bool {
        matches!(self, Self::Checkpoint | Self::Tile(_) | Self::Proof(_) | Self::Place(_))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn routes() {
        assert_eq!(Route::of("/_entangle/v1/status"), Some(Route::Status));
        assert_eq!(Route::of("/_entangle/v1/tile/0/x001/234"), Some(Route::Tile("tile/0/x001/234")));
        assert_eq!(Route::of("/_entangle/v1/tile/entries/000.p/5"), Some(Route::Tile("tile/entries/000.p/5")));
        assert_eq!(Route::of("/_entangle/v1/receipt/b/a/b%2F"), Some(Route::Receipt("b/a/b%2F")));
        assert_eq!(Route::of("/_entangle/v1/proof/00ff"), Some(Route::Proof("00ff")));
        assert_eq!(Route::of("/_entangle/v1/place/00ff"), Some(Route::Place("00ff")));
        assert_eq!(Route::of("/_entangle/v1/keys/AK"), Some(Route::Key("AK")));
        assert_eq!(Route::of("/_entangle/v1/members"), Some(Route::Members));
        assert_eq!(Route::of("/_entangle/v1/zones"), Some(Route::Zones));
        assert_eq!(Route::of("/_entangle/v1/watch"), Some(Route::Watch));
        assert_eq!(Route::of("/_entangle/v1/txn"), Some(Route::Transaction));
        assert_eq!(Route::of("/_entangle/v1/outcome"), Some(Route::Outcome));
        assert_eq!(Route::of("/_entangle/v1/erasures"), Some(Route::Erasures));
        assert_eq!(Route::of("/_entangle/v1/erasures/00"), Some(Route::Erasure("00")));
        assert_eq!(Route::of("/_entangle/v1/nothing"), None);
        assert_eq!(Route::of("/_entangle/v2/status"), None);
        assert_eq!(Route::of("/_entangle"), None);
        assert_eq!(Route::of("/_entangle/v1/backup-schedule/secrets").map(Route::right), Some(Right::Administer));
        assert!(Route::Backup.serves_backup(&Method::POST) && !Route::Groups.serves_backup(&Method::POST));
        assert!(!Route::BackupSchedule("secrets").serves_backup(&Method::POST));
        assert!(Route::Checkpoint.is_ledger() && Route::Tile("").is_ledger());
        assert!(!Route::Status.is_ledger() && !Route::Receipt("").is_ledger() && !Route::Keys.is_ledger());
    }
}
