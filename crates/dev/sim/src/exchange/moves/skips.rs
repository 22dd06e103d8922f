//! A restored root continues without a group, whatever the bucket's moves have come to.
//!
//! Until that group returns, a key may have two owners, and writes to the old copy are set aside later. The oracle therefore looks
//! away meanwhile, and then expects every key as it was before the skip.

use catalog::groups::{self, moves};
use catalog::{LOGIC_VERSION, query};
use types::attributes::{BucketChange, ConfigureBucket};
use types::groups::{Destination, GroupOp, MoveStep, Route};
use types::lifecycle::{Expiration, Lifecycle, LifecycleRule};
use types::{GroupId, Op, Outcome};

use super::super::check::{Checked, WITHDRAWN_RULE};
use super::super::clients::{LOCATIONS, put};
use super::super::site::{GROUPS, read};
use super::super::world::done;
use super::World;
use super::oracle::{BUCKET, KEYS, serves};

impl World {
    pub(super) fn skip(&mut self, skipped: GroupId) -> Checked {
        if !self.sites.root().awaits(skipped) {
            return Ok(());
        }
        done(self.sites.root_mut(), GroupOp::Skip(skipped));
        self.log.count("group skipped");
        self.rows.skip(self.sites.of(skipped), false);
        let others: Vec<GroupId> = GROUPS.into_iter().filter(|group| *group != skipped).collect();
        self.network.sync(&mut self.sites, others[1], &mut self.log);
        if self.has_same_keys(skipped) {
            self.log.count("skipped group left behind");
            return Ok(());
        }
        for key in KEYS {
            let old_owner = others.iter().copied().find(|group| serves(self.sites.of(*group), key));
            if let Some(group) = old_owner.filter(|_| serves(self.sites.of(skipped), key))
                && matches!(self.sites.of_mut(group).execute(put(BUCKET.to_owned(), key)), Outcome::Written(_))
            {
                self.oracle.record_old_copy(self.sites.of(group), key);
                self.log.count("old copy written");
            }
            self.rows.change(self.sites.root_mut(), &[BUCKET]);
        }
        self.network.sync(&mut self.sites, others[1], &mut self.log);
        self.exchange();
        Ok(())
    }

    /// The backups of the root and the source have a lifecycle rule that was withdrawn before the bucket moved. A client changes
    /// another setting while the target is skipped, which makes the root's rows newer. The rule must not reach the target.
    pub(super) fn withdraw_rule_before_move(&mut self) -> Checked {
        let route = read(groups::route(&self.sites.root().state, BUCKET)).unwrap_or_else(Route::in_root);
        let [root, first, second] = GROUPS;
        let (source, target) = if route.has(second) { (second, first) } else { (first, second) };
        let location = LOCATIONS.into_iter().find(|(_, groups)| *groups == [target.0]);
        let is_due = self.restores && self.takeover_logic == LOGIC_VERSION && !route.has(target);
        let Some((location, _)) = location.filter(|_| is_due && self.random.one_in(2)) else { return Ok(()) };

        let (id, expiration) = ("withdrawn".to_owned(), Some(Expiration::Days(1)));
        let rule = LifecycleRule { id, enabled: true, expiration, ..LifecycleRule::default() };
        self.configure(BucketChange::Lifecycle(Some(Lifecycle { rules: vec![rule] })));
        self.exchange();
        let backups = self.backups.len()..self.backups.len() + 2;
        [source, root].into_iter().for_each(|group| self.back_up(group));
        self.configure(BucketChange::Lifecycle(None));
        let step = MoveStep::Start(Destination { location: location.to_owned(), ..Destination::default() });
        self.sites.root_mut().execute(GroupOp::Move { bucket: BUCKET.to_owned(), step });
        self.repair()?;

        backups.for_each(|backup| self.replace_with_backup(backup));
        done(self.sites.root_mut(), GroupOp::Skip(target));
        self.rows.skip(self.sites.of(target), false);
        self.network.sync(&mut self.sites, source, &mut self.log);
        self.configure(BucketChange::InlineLimit(Some(1024)));
        self.exchange();
        if read(query::lifecycle(&self.sites.of(target).state, BUCKET)).is_some() {
            return Err(format!("the skipped group {WITHDRAWN_RULE}"));
        }
        self.repair()
    }

    fn configure(&mut self, change: BucketChange) {
        let op = Op::ConfigureBucket(ConfigureBucket { bucket: BUCKET.to_owned(), change });
        self.rows.execute(self.sites.root_mut(), op);
    }

    /// Whether the root knows all that a group knows of the bucket's moves, so that the run can continue under the usual checks.
    fn has_same_keys(&self, group: GroupId) -> bool {
        let route = read(groups::route(&self.sites.root().state, BUCKET)).unwrap_or_else(Route::in_root);
        let held = read(moves::holding(&self.sites.of(group).state, BUCKET));
        let own = read(groups::route(&self.sites.of(group).state, BUCKET));
        own.map_or(!route.has(group), |own| own.shards == route.shards) && held.is_none_or(|held| !held.is_busy())
    }
}
