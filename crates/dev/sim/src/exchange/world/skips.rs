//! The scenes in which a restored root continues without a group. The general checks exempt much of such a group, so each scene
//! says what the group must keep.

use types::attributes::{BucketChange, ConfigureBucket};
use types::command::{SetVersioning, Versioning};
use types::groups::{GroupOp, MoveStep};
use types::identity::{IdentityChange, Role};
use types::{GroupId, Op};

use super::super::check::{Checked, LOST_BUCKET, WENT_BACK};
use super::super::rows::NAME;
use super::scenes::{BOTH, HOLDER, OTHER};
use super::{World, done};

const BUCKET: &str = "skipped";

impl World {
    /// A setting that only the skipped group has outlives a client's change of another, and a second restore.
    pub(super) fn change_owed_bucket(&mut self) -> Checked {
        self.create_in(BUCKET, HOLDER.1)?;
        let backup = self.backup(GroupId::ROOT);
        self.change_at_root(configure(BUCKET, BucketChange::Encrypted(true)))?;
        self.restore(&backup, false);
        self.continue_without_holder()?;
        self.limit_inline(BUCKET);
        if self.random.one_in(2) {
            self.restore(&self.backup(GroupId::ROOT), true);
        }
        self.repair()?;
        let is_kept = self.sites.of(HOLDER.0).bucket(BUCKET).is_some_and(|row| row.encrypted);
        if is_kept { Ok(()) } else { Err(format!("the skipped group {WENT_BACK}: {BUCKET} is not encrypted")) }
    }

    /// A client changes a bucket whose other shard went back with the root. Its versioning must stay on.
    pub(super) fn change_shared_bucket(&mut self) -> Checked {
        self.create_in(BUCKET, BOTH)?;
        let backups = [OTHER, GroupId::ROOT].map(|group| self.backup(group));
        let enable = SetVersioning { bucket: BUCKET.to_owned(), versioning: Versioning::Enabled };
        self.change_at_root(Op::SetVersioning(enable))?;
        backups.iter().for_each(|backup| self.restore(backup, false));
        self.continue_without_holder()?;
        self.limit_inline(BUCKET);
        self.repair()?;
        let is_versioned =
            |group| self.sites.of(group).bucket(BUCKET).is_some_and(|row| row.versioning != Versioning::Off);
        let is_kept = [GroupId::ROOT, HOLDER.0].into_iter().all(is_versioned);
        if is_kept { Ok(()) } else { Err(format!("the cluster {WENT_BACK}: {BUCKET} has lost its versioning")) }
    }

    /// A group lacks a bucket that has visited it, because it has followed a root that did not know that. A later root, which does
    /// know, must not take this for a deletion.
    pub(super) fn restore_after_unaware_root(&mut self) -> Checked {
        self.create_in(BUCKET, HOLDER.1)?;
        let backups = [OTHER, GroupId::ROOT].map(|group| self.backup(group));
        let created = self.sites.root().bucket(BUCKET).unwrap_or_default().created;
        let step = MoveStep::Introduce { group: OTHER, created };
        done(self.sites.root_mut(), GroupOp::Move { bucket: BUCKET.to_owned(), step });
        self.sync_in_order([OTHER, HOLDER.0])?;
        let aware = self.backup(GroupId::ROOT);
        backups.iter().for_each(|backup| self.restore(backup, false));
        self.continue_without_holder()?;
        self.restore(&aware, false);
        self.sync_in_order([HOLDER.0, OTHER])?;
        self.repair()?;
        let is_served = self.sites.of(HOLDER.0).bucket(BUCKET).is_some_and(|row| row.admits(None).is_ok());
        if is_served { Ok(()) } else { Err(format!("the skipped group {LOST_BUCKET}: {BUCKET}")) }
    }

    pub(super) fn limit_inline(&mut self, bucket: &str) {
        self.rows.execute(self.sites.root_mut(), configure(bucket, BucketChange::InlineLimit(Some(2000))));
    }

    fn continue_without_holder(&mut self) -> Checked {
        self.skip(HOLDER.0);
        self.sync_in_order([OTHER])?;
        let role = Role { name: NAME.to_owned(), session_s_max: 900, ..Role::default() };
        self.rows.execute(self.sites.root_mut(), Op::ChangeIdentity(Box::new(IdentityChange::PutRole(role))));
        self.sync_in_order([OTHER])
    }
}

fn configure(bucket: &str, change: BucketChange) -> Op {
    Op::ConfigureBucket(ConfigureBucket { bucket: bucket.to_owned(), change })
}
