//! A restored root continues without a group, whatever the bucket's moves have come to.
//!
//! Until that group returns, a key may have two owners, and writes to the old copy are set aside later. The oracle therefore looks
//! away meanwhile, and then expects every key as it was before the skip.

use catalog::groups::{self, moves};
use types::groups::{GroupOp, Route};
use types::{GroupId, Outcome};

use super::super::check::Checked;
use super::super::clients::put;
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
                self.log.count("old copy written");
            }
            self.rows.change(self.sites.root_mut(), &[BUCKET]);
        }
        self.network.sync(&mut self.sites, others[1], &mut self.log);
        self.exchange();
        Ok(())
    }

    /// Whether the root knows all that a group knows of the bucket's moves, so that the run can continue under the usual checks.
    fn has_same_keys(&self, group: GroupId) -> bool {
        let route = read(groups::route(&self.sites.root().state, BUCKET)).unwrap_or_else(Route::in_root);
        let held = read(moves::holding(&self.sites.of(group).state, BUCKET));
        let own = read(groups::route(&self.sites.of(group).state, BUCKET));
        own.map_or(!route.has(group), |own| own.shards == route.shards) && held.is_none_or(|held| !held.is_busy())
    }
}
