//! The end of a run with restores. Chance seldom puts the creation or the deletion of a bucket between a backup and its restore.

use catalog::testing::{recovery_deletion, recovery_write};
use catalog::{LOGIC_VERSION, LOGIC_WITH_KEPT_COPIES, groups};
use types::command::{CreateBucket, DeleteAccessKey, DeleteBucket, DeleteItem, DeleteObjects, PutAccessKey};
use types::command::{SetVersioning, Versioning};
use types::groups::{GroupOp, MoveStep};
use types::history::{Change, Point};
use types::identity::{IdentityChange, Role};
use types::{GroupId, Op, Outcome};

use super::super::Mutant;
use super::super::check::{Checked, REVIVED, WENT_BACK};
use super::super::clients::{OBJECTS, Revocation, Right, put};
use super::super::rows::NAME;
use super::super::site::read;
use super::{World, done};

/// The group that holds the bucket, and its location. It reports last.
pub(super) const HOLDER: (GroupId, &str) = (GroupId(3), "third");
pub(super) const OTHER: GroupId = GroupId(2);
/// The location that shards a bucket over both.
pub(super) const BOTH: &str = "others";
const BUCKET: &str = "brief";
const FORK: &str = "brief-fork";
const KEY: &str = OBJECTS[0];
const SNAPSHOT: &str = "snapshot";

impl World {
    pub(super) fn play_scenes(&mut self) -> Checked {
        if !self.restores {
            return Ok(());
        }
        self.restore_across_creation()?;
        self.restore_across_deletion()?;
        let scenes = [
            Self::restore_during_deletion,
            Self::restore_across_reuse,
            Self::restore_across_upgrade,
            Self::rescue_before_owner,
            Self::change_owed_bucket,
            Self::change_shared_bucket,
            Self::restore_after_unaware_root,
        ];
        let scene = *self.random.pick(&scenes);
        scene(self)?;
        let scenes =
            [Self::restore_during_versioning, Self::restore_twice_across_creation, Self::write_before_late_deletion];
        let scene = *self.random.pick(&scenes);
        scene(self)
    }

    /// A root without groups is restored, and then gets a key and its groups. The key's deletion must outlive a second restore,
    /// although the backup has a mark of the first restore's generation on the key.
    pub(super) fn restore_before_first_group(&mut self) -> Checked {
        let mut root = self.sites.root().restored(self.sites.root(), &mut self.random);
        self.sites.take_over(&mut root, true, LOGIC_VERSION);
        let key = PutAccessKey { access_key: NAME.to_owned(), sealed: "-".into(), description: "0".into() };
        for op in [Op::PutNode(root.node()), Op::PutAccessKey(key)] {
            done(&mut root, op);
        }
        let (backup, recovery) = ((root.clone(), super::Told::default()), read(recovery_write(&root.state)));
        if self.mutant == Some(Mutant::ForgetGeneration) {
            root.write(recovery_deletion());
        }
        *self.sites.root_mut() = root;
        self.bootstrap();
        if self.mutant == Some(Mutant::ForgetGeneration) {
            self.sites.root_mut().write(recovery);
        }
        self.change_at_root(Op::DeleteAccessKey(DeleteAccessKey { access_key: NAME.to_owned() }))?;
        let is_rescue = self.random.one_in(2);
        self.restore(&backup, is_rescue);
        self.repair()
    }

    /// The owner has accepted the task that enables versioning again. A group that only copies the bucket has the same stamp
    /// and suspended versioning, and reports first.
    fn restore_during_versioning(&mut self) -> Checked {
        let bucket = "versioned";
        let set = |versioning| Op::SetVersioning(SetVersioning { bucket: bucket.to_owned(), versioning });
        self.create_in(bucket, HOLDER.1)?;
        self.introduce_other(bucket);
        self.change_at_root(set(Versioning::Enabled))?;
        self.change_at_root(set(Versioning::Suspended))?;
        let backup = self.backup(GroupId::ROOT);
        self.rows.execute(self.sites.root_mut(), set(Versioning::Enabled));
        self.sync_in_order([OTHER])?;
        // A second round would bring the end of the task, with a newer stamp.
        let owner = self.sites.index(HOLDER.0);
        self.network.round(&mut self.sites, owner, &mut self.log);
        self.restore(&backup, false);
        self.sync_in_order([OTHER, HOLDER.0])?;
        self.repair()?;
        let is_kept = self.sites.of(HOLDER.0).bucket(bucket).is_some_and(|row| row.versioning == Versioning::Enabled);
        if is_kept { Ok(()) } else { Err(format!("the owner {WENT_BACK}: the versioning of {bucket} is suspended")) }
    }

    /// Lets [`OTHER`] copy a bucket in which it has no shard.
    pub(super) fn introduce_other(&mut self, bucket: &str) {
        let created = self.sites.root().bucket(bucket).unwrap_or_default().created;
        let step = MoveStep::Introduce { group: OTHER, created };
        done(self.sites.root_mut(), GroupOp::Move { bucket: bucket.to_owned(), step });
    }

    /// One shard knows that its bucket is deleted, and the other is only closed. Only the first knows that a role is deleted too.
    /// The root's backup predates both.
    fn restore_during_deletion(&mut self) -> Checked {
        let role = Role { name: NAME.to_owned(), session_s_max: 900, ..Role::default() };
        let [put_role, delete_role] = [IdentityChange::PutRole(role), IdentityChange::DeleteRole(NAME.to_owned())]
            .map(|change| Op::ChangeIdentity(Box::new(change)));
        self.rows.execute(self.sites.root_mut(), delete_role.clone());
        let (bucket, backup) = ("closing", self.backup(GroupId::ROOT));
        self.rows.execute(self.sites.root_mut(), put_role);
        self.create_in(bucket, BOTH)?;
        self.rows.execute(self.sites.root_mut(), Op::DeleteBucket(DeleteBucket { bucket: bucket.to_owned() }));
        self.sync_in_order([HOLDER.0])?;
        self.rows.execute(self.sites.root_mut(), delete_role);
        self.sync_in_order([OTHER])?;
        self.restore(&backup, false);
        self.repair()?;
        self.sites.root().bucket(bucket).map_or(Ok(()), |_| Err(format!("the root {REVIVED}: {bucket}")))
    }

    /// The name of a bucket whose objects the root's backup has belongs to a bucket of another group.
    fn restore_across_reuse(&mut self) -> Checked {
        let bucket = "reused".to_owned();
        self.change_at_root(Op::CreateBucket(CreateBucket { bucket: bucket.clone(), ..CreateBucket::default() }))?;
        self.write(GroupId::ROOT, &bucket);
        let backup = self.backup(GroupId::ROOT);
        let items = vec![DeleteItem { key: KEY.to_owned(), ..DeleteItem::default() }];
        self.sites.root_mut().execute(Op::DeleteObjects(DeleteObjects { bucket: bucket.clone(), items }));
        self.change_at_root(Op::DeleteBucket(DeleteBucket { bucket: bucket.clone() }))?;
        self.create_in(&bucket, HOLDER.1)?;
        self.write(HOLDER.0, &bucket);
        self.restore(&backup, false);
        self.sync_in_order([OTHER, HOLDER.0])?;
        if !read(groups::orphans(&self.sites.root().state)).contains(&bucket) {
            return Err(format!("the root has not kept its objects of {bucket} as an orphan"));
        }
        self.log.count("bucket displaced");
        self.repair()
    }

    /// A key is added and removed after the root's backup, and before the cluster version in which groups copy its secret.
    fn restore_across_upgrade(&mut self) -> Checked {
        let put = |id: &str| {
            Op::PutAccessKey(PutAccessKey { access_key: id.to_owned(), sealed: "1".into(), description: "1".into() })
        };
        self.sites.root_mut().execute_at(LOGIC_WITH_KEPT_COPIES, put("before"));
        let backup = self.backup(GroupId::ROOT);
        for op in [put("brief"), Op::DeleteAccessKey(DeleteAccessKey { access_key: "brief".to_owned() })] {
            self.sites.root_mut().execute_at(LOGIC_WITH_KEPT_COPIES, op);
        }
        self.change_at_root(put("after"))?;
        self.clients.revoked_keys.push(Revocation { right: Right::Key("brief"), serial: 2, secret: Some(1) });
        self.restore(&backup, false);
        self.repair()
    }

    /// The survivor knows at most one owner of a sharded bucket, and the other one has the last changes. A client removes the
    /// newest key before that owner has reported.
    fn rescue_before_owner(&mut self) -> Checked {
        self.network.has_maps = self.random.one_in(2);
        self.create_in("split", BOTH)?;
        self.limit_inline("split");
        self.rows.change(self.sites.root_mut(), &["split"]);
        let key = PutAccessKey { access_key: "newest".to_owned(), sealed: "0".into(), description: "0".into() };
        self.rows.execute(self.sites.root_mut(), Op::PutAccessKey(key));
        self.sync_in_order([HOLDER.0])?;
        let survivor = self.random.pick(&self.unaware_roots).clone();
        self.restore(&(survivor, super::Told::default()), true);
        self.sync_in_order([OTHER])?;
        if self.sites.root().knows(HOLDER.0) {
            self.clients.revoke(&mut self.sites, "newest");
        }
        self.repair()
    }

    /// Lets these groups catch up, and no other.
    pub(super) fn sync_in_order<const N: usize>(&mut self, groups: [GroupId; N]) -> Checked {
        groups.into_iter().try_for_each(|group| {
            self.sync(group);
            self.observe()
        })
    }

    fn write(&mut self, group: GroupId, bucket: &str) {
        let site = self.sites.of_mut(group);
        if let Outcome::Written(written) = site.execute(put(bucket.to_owned(), KEY)) {
            self.clients.written.extend(site.bucket(bucket).map(|row| (written.order, row.created)));
        }
    }

    /// The root must recover the bucket, even if it continues without the bucket's group.
    fn restore_across_creation(&mut self) -> Checked {
        let backup = self.backup(GroupId::ROOT);
        self.create_bucket()?;
        let is_rescue = self.random.one_in(2);
        self.restore(&backup, is_rescue);
        if self.random.one_in(2) {
            self.skip(HOLDER.0);
        }
        self.repair()
    }

    /// A restored root must drop the bucket. In a restored group it becomes an orphan, from which its fork may still read.
    /// Its name may belong to a new bucket by then.
    fn restore_across_deletion(&mut self) -> Checked {
        self.write(HOLDER.0, BUCKET);
        if self.random.one_in(2) {
            let snapshot = Change::Create { name: SNAPSHOT.to_owned(), retain_until_ms: None };
            self.sites.of_mut(HOLDER.0).execute(snapshot.of(BUCKET));
            let fork = Change::Fork { source: BUCKET.to_owned(), at: Point::Snapshot(SNAPSHOT.to_owned()) };
            self.change_at_root(fork.of(FORK))?;
        }
        let backups = [GroupId::ROOT, HOLDER.0].map(|group| self.backup(group));
        let items = vec![DeleteItem { key: KEY.to_owned(), ..DeleteItem::default() }];
        for op in [
            Change::Drop.of(FORK),
            Change::Delete { name: SNAPSHOT.to_owned() }.of(BUCKET),
            Op::DeleteObjects(DeleteObjects { bucket: BUCKET.to_owned(), items }),
        ] {
            let outcome = self.sites.of_mut(HOLDER.0).execute(op);
            self.log.note(|| format!("emptying {BUCKET} gives {outcome:?}"));
        }
        self.change_at_root(Op::DeleteBucket(DeleteBucket { bucket: BUCKET.to_owned() }))?;
        let (backup, is_rescue) = (self.random.pick(&backups), self.random.one_in(2));
        if self.random.one_in(3) {
            self.create_bucket()?;
        }
        self.restore(backup, is_rescue);
        self.repair()
    }

    fn create_bucket(&mut self) -> Checked {
        self.create_in(BUCKET, HOLDER.1)
    }

    pub(super) fn create_in(&mut self, bucket: &str, location: &str) -> Checked {
        let (bucket, region) = (bucket.to_owned(), Some(location.to_owned()));
        self.change_at_root(Op::CreateBucket(CreateBucket { bucket, region, ..CreateBucket::default() }))
    }

    pub(super) fn change_at_root(&mut self, op: Op) -> Checked {
        self.rows.execute(self.sites.root_mut(), op);
        self.repair()
    }
}
