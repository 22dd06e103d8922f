//! The scenes in which a restored root continues without a group. The general checks exempt much of such a group, so each scene
//! says what the group must keep.

use types::attributes::{BucketChange, ConfigureBucket};
use types::command::{DeleteBucket, SetVersioning, Versioning};
use types::identity::{IdentityChange, Role};
use types::{GroupId, Op, Outcome};

use super::super::check::{Checked, LOST_BUCKET, WENT_BACK};
use super::super::clients::put;
use super::super::rows::NAME;
use super::World;
use super::scenes::{BOTH, HOLDER, OTHER};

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
        self.introduce_other(BUCKET);
        self.sync_in_order([OTHER, HOLDER.0])?;
        let aware = self.backup(GroupId::ROOT);
        backups.iter().for_each(|backup| self.restore(backup, false));
        self.continue_without_holder()?;
        self.restore(&aware, false);
        self.sync_in_order([HOLDER.0, OTHER])?;
        self.repair()?;
        self.check_served(HOLDER.0, BUCKET)
    }

    /// Only the skipped group knows a bucket. After a second restore, the root's floor is above the bucket's stamp.
    pub(super) fn restore_twice_across_creation(&mut self) -> Checked {
        let (bucket, backup) = ("unknown", self.backup(GroupId::ROOT));
        self.create_in(bucket, HOLDER.1)?;
        self.restore(&backup, false);
        self.continue_without_holder()?;
        let is_rescue = self.random.one_in(2);
        self.restore(&self.backup(GroupId::ROOT), is_rescue);
        self.repair()?;
        self.check_served(HOLDER.0, bucket)
    }

    /// Only the skipped group knows that a sharded bucket was deleted. The other shard opens again and takes a write, so the
    /// bucket must stay.
    pub(super) fn write_before_late_deletion(&mut self) -> Checked {
        let bucket = "reopened";
        self.create_in(bucket, BOTH)?;
        let backup = self.backup(GroupId::ROOT);
        self.rows.execute(self.sites.root_mut(), Op::DeleteBucket(DeleteBucket { bucket: bucket.to_owned() }));
        self.sync_in_order([OTHER, HOLDER.0])?;
        self.restore(&backup, false);
        self.continue_without_holder()?;
        let shard = self.sites.of_mut(OTHER);
        let row = shard.bucket(bucket).unwrap_or_default();
        let key = (0..100).map(|number| format!("key-{number}")).find(|key| row.admits(Some(key)).is_ok());
        let outcome = key.map(|key| shard.execute(put(bucket.to_owned(), &key)));
        if !matches!(outcome, Some(Outcome::Written(_))) {
            return Err(format!("group {OTHER} takes no write to {bucket} after the skip: {outcome:?}"));
        }
        self.repair()?;
        self.check_served(OTHER, bucket)
    }

    fn check_served(&self, group: GroupId, bucket: &str) -> Checked {
        let is_served = self.sites.of(group).bucket(bucket).is_some_and(|row| row.admits(None).is_ok());
        if is_served { Ok(()) } else { Err(format!("group {group} {LOST_BUCKET}: {bucket}")) }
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
