//! The end of a run with restores. Chance seldom puts the creation or the deletion of a bucket between a backup and its restore.

use types::command::{CreateBucket, DeleteBucket, DeleteItem, DeleteObjects};
use types::history::{Change, Point};
use types::{GroupId, Op, Outcome};

use super::super::check::Checked;
use super::super::clients::{OBJECTS, put};
use super::super::rows;
use super::World;

/// The group that holds the bucket, and its location. It reports last.
const HOLDER: (GroupId, &str) = (GroupId(3), "third");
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
        self.restore_across_deletion()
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
        let holder = self.sites.of_mut(HOLDER.0);
        if let Outcome::Written(written) = holder.execute(put(BUCKET.to_owned(), KEY)) {
            self.clients.written.extend(holder.bucket(BUCKET).map(|row| (written.order, row.created)));
        }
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
        let (bucket, region) = (BUCKET.to_owned(), Some(HOLDER.1.to_owned()));
        self.change_at_root(Op::CreateBucket(CreateBucket { bucket, region, ..CreateBucket::default() }))
    }

    fn change_at_root(&mut self, op: Op) -> Checked {
        let before = rows::values(self.sites.root());
        self.sites.root_mut().execute(op);
        self.rows.record(&before, self.sites.root());
        self.repair()
    }
}
