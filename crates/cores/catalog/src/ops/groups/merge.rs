//! `*` Which rows a restored root takes from the page of a group: for each subject, those with the newest stamp.
//!
//! The result must not depend on the order in which the groups report. Once the root has continued without a group, it takes
//! only buckets and retired secrets from that group: its keys and roles have by then been sent, changed and acknowledged. A root
//! that was alone has marked those changes, and takes the rest.

use std::collections::BTreeMap;

use types::GroupId;
use types::fact::Fact;
use types::groups::{Adoption, Claim, GroupState, Item, Offer, Span, Stamp, Subject};
use types::limits::BUCKETS_MAX;
use types::state::{ReadError, Table};

use super::holding::{self, Basis};
use super::moves::{clear, order};
use super::tasks::{self, DELETIONS_MAX};
use super::{expected, kept, legacy, marks, shard};
use crate::context::{Run, Stop, bucket_row};
use crate::groups::{self, moves, recovery, subject};
use crate::ops::standing::touch_map;
use crate::ops::{bucket, identity, import, notify, outbox, retained, routes};
use crate::query;
use crate::rows::key::{self, groups as place};
use crate::rows::{AccessKeyRow, BucketRow, DirectoryRow, Heard, Holding, Hosting, RecoveryRow, Row, ShardState};

/// Takes what is new in a page. Returns whether it has reached the end of the page; if not, a repetition continues.
pub(super) fn page(run: &mut Run<'_>, adoption: &Adoption, offer: &Offer, whole: &Fact) -> Result<bool, Stop> {
    let (group, progress) = (adoption.report.group, recovery::progress(&run.draft)?);
    let until = recovery::continues_after(adoption);
    let own = subject::list(&run.draft, (GroupId::ROOT, run.command.logic), offer.page.after.as_ref(), usize::MAX)?;
    let own = own.into_iter().take_while(|subject| until.as_ref().is_none_or(|until| subject <= until));
    let lacking = own.map(|subject| (subject::absent(subject), offer.floor));
    let offered = adoption.items.iter().cloned().zip(offer.stamps.iter().copied());
    let by_subject: BTreeMap<_, _> = lacking.chain(offered).map(|entry| (entry.0.subject.clone(), entry)).collect();

    run.facts.push(whole.clone());
    // A backup without a stamp may predate cluster version 9, before which no group got the secrets that were retired.
    if offer.floor.is_some() && progress.as_ref().is_some_and(|progress| progress.floor == Stamp::default()) {
        let directory = groups::directory(&run.draft)?.unwrap_or_default();
        run.draft.put_row(place::DIRECTORY, &DirectoryRow { lacks_retired_secrets: true, ..directory });
    }
    let is_late = progress.as_ref().is_none_or(|progress| progress.has_continued);
    let buckets = run.draft.count(&key::all_buckets(), BUCKETS_MAX)?;
    let mut merger = Merger { run, whole, group, offer, progress, is_late, buckets };
    for (item, stamp) in by_subject.into_values() {
        if merger.run.facts.len() > DELETIONS_MAX || !merger.subject(&item, stamp)? {
            return Ok(false);
        }
    }
    if let (Some(floor), Some(mut progress)) = (offer.floor, recovery::progress(&run.draft)?) {
        let heard = Heard { group, floor, until, has_all_buckets: offer.has_all_buckets };
        // Several members may send pages at once, and a restored group may have an earlier floor.
        let reach = |heard: &Heard| (heard.floor, heard.until.is_none(), heard.until.clone());
        progress.heard.retain(|known| known.group != group || reach(known) > reach(&heard));
        if progress.heard.iter().all(|known| known.group != group) {
            progress.heard.push(heard);
        }
        run.draft.put_row(place::RECOVERY, &progress);
    }
    Ok(true)
}

struct Merger<'r, 'a> {
    run: &'r mut Run<'a>,
    whole: &'r Fact,
    /// The group that offers.
    group: GroupId,
    offer: &'r Offer,
    /// Without it, no offered row counts as newer.
    progress: Option<RecoveryRow>,
    /// Whether the root has continued without this group.
    is_late: bool,
    /// The number of the root's buckets.
    buckets: usize,
}

impl Merger<'_, '_> {
    /// Returns whether the subject is done.
    fn subject(&mut self, item: &Item, stamp: Option<Stamp>) -> Result<bool, Stop> {
        let name = match &item.subject {
            Subject::Bucket(name) => name,
            Subject::RetiredSecret(..) => return self.retired_secret(item).map(|()| true),
            _ => return self.identity(item, stamp).map(|()| true),
        };
        let own = query::bucket(&self.run.draft, name)?;
        let value = item.rows.first().filter(|value| !value.0.is_empty());
        let offered = value.map(|value| BucketRow::from_value(&value.0)).transpose()?;
        let is_same = own.as_ref().zip(offered.as_ref()).is_some_and(|(own, offered)| own.created == offered.created);
        // An orphan says nothing of the root's rows.
        let offered = offered.filter(|row| matches!(row.shard_state(), ShardState::Open | ShardState::Closed));
        match (own, offered) {
            (Some(own), Some(offered)) if is_same => self.update(name, item, stamp, (own, offered)).map(|()| true),
            (own, Some(offered)) => self.insert(name, item, stamp, (own, offered)),
            (Some(own), None) if !is_same => self.delete(name, stamp, &own),
            _ => Ok(true),
        }
    }

    /// A secret stays retired, so the root takes every one that it lacks, from any group and at any time.
    fn retired_secret(&mut self, item: &Item) -> Result<(), Stop> {
        let is_known = subject::read(&self.run.draft, item.subject.clone(), self.group)?.rows_len() > 0;
        if is_known || item.rows_len() == 0 { Ok(()) } else { self.store(item) }
    }

    /// A key, a role, a token, a target, a KMS key or the rotation. Every group has all of them.
    fn identity(&mut self, item: &Item, stamp: Option<Stamp>) -> Result<(), Stop> {
        let covering = self.heard().filter(|heard| heard.covers(&item.subject)).map(|heard| heard.floor).max();
        let known = self.known(&item.subject)?.max(covering);
        let has_marks = !self.is_late || self.progress.as_ref().is_some_and(|progress| progress.alone.is_some());
        let Some(stamp) = stamp.filter(|_| has_marks && stamp > known) else { return Ok(()) };
        marks::set(self.run, &item.subject, stamp, Vec::new());
        if subject::read(&self.run.draft, item.subject.clone(), self.group)? == *item {
            return Ok(());
        }
        if let Subject::Key(id) = &item.subject {
            let value = item.rows.iter().find(|value| !value.0.is_empty());
            let next = value.map(|value| AccessKeyRow::from_value(&value.0)).transpose()?;
            identity::retire_secret(self.run, id, next.as_ref().map(|row| &row.sealed[..]))?;
        }
        self.store(item)?;
        if let Subject::Target(name) = &item.subject {
            notify::follow_target(&mut self.run.draft, name, self.offer.ledger_end)?;
        }
        Ok(())
    }

    /// Takes rows that every group copies. After a wait, full copies bring them to the other groups.
    fn store(&mut self, item: &Item) -> Result<(), Stop> {
        for (place, value) in subject::places(&item.subject).into_iter().zip(&item.rows) {
            subject::store(&mut self.run.draft, place, value)?;
        }
        if self.is_late { outbox::publish(self.run, &item.subject) } else { Ok(()) }
    }

    /// Both have the bucket. The settings follow the stamps, and the route follows the tenures.
    fn update(
        &mut self,
        name: &str,
        item: &Item,
        stamp: Option<Stamp>,
        (mut own, offered): (BucketRow, BucketRow),
    ) -> Result<(), Stop> {
        let Some(hosting) = offered.hosting.clone() else { return Ok(()) };
        // An owner changes the versioning when it accepts the task, so its row is ahead of others with the same stamp.
        let known = self.known(&item.subject)?;
        let is_newer = known.is_some() && (stamp > known || (stamp == known && hosting.route.has(self.group)));
        if is_newer {
            if let Some(task) = own.hosting.as_mut().and_then(|own| own.task.take()) {
                self.run.draft.delete(Table::Catalog, place::task(task.order));
            }
            let mut row = BucketRow { history: own.history.clone(), hosting: own.hosting.clone(), ..settings(offered) };
            // The newest rows may be of a root that had continued without this bucket's group.
            legacy::keep_protection(&mut row, &own);
            if let Some(own) = row.hosting.as_mut().filter(|own| own.route.shards == hosting.route.shards) {
                (own.route.location, own.route.strict) = (hosting.route.location.clone(), hosting.route.strict);
            }
            row.hosting.iter_mut().for_each(|hosting| hosting.state = ShardState::Open);
            self.run.draft.put_row(key::bucket(name), &row);
            self.take_settings(name, item, stamp, &hosting)?;
        } else {
            legacy::keep_protection(&mut own, &offered);
            self.run.draft.put_row(key::bucket(name), &own);
            let has_moved_here = hosting.route.has(self.group) && own.route().is_none_or(|own| !own.has(self.group));
            if self.is_late && has_moved_here && !hosting.is_stale {
                self.replace_restored_lifecycle(name, item)?;
            }
        }
        // The route of a restored group may be that of a move which other restores have undone.
        if !hosting.is_stale {
            self.take_route(name, &hosting)?;
        }
        outbox::publish_bucket(self.run, name)?;
        Ok(touch_map(self.run)?)
    }

    /// The backup's lifecycle rules may have been withdrawn, and would then delete live objects. Later rules of the root stay.
    fn replace_restored_lifecycle(&mut self, name: &str, item: &Item) -> Result<(), Stop> {
        let restored = groups::generation(&self.run.draft)?.map(|generation| generation.since);
        let is_restored =
            query::lifecycle(&self.run.draft, name)?.is_some_and(|row| Some(row.order.timestamp) < restored);
        if let ([.., lifecycle, _], true) = (&item.rows[..], is_restored) {
            subject::store(&mut self.run.draft, key::lifecycle(name), lifecycle)?;
        }
        Ok(())
    }

    fn take_route(&mut self, name: &str, offered: &Hosting) -> Result<(), Stop> {
        let row = bucket_row(&self.run.draft, name)?;
        expected::record(self.run, &offered.route.groups())?;
        for &group in &offered.visited {
            let is_present = groups::group(&self.run.draft, group)?.is_some_and(|row| row.state != GroupState::Removed);
            if is_present && row.hosting.as_ref().is_none_or(|own| !own.visited.contains(&group)) {
                order::introduce(self.run, name, group, row.created)?;
            }
        }
        let claim = Claim { bucket: name.to_owned(), created: row.created, route: offered.route.clone() };
        order::record(self.run, &claim, self.whole)
    }

    /// The root lacks the offered bucket. `own` is another bucket of its name. A bucket that is not taken becomes an orphan.
    fn insert(
        &mut self,
        name: &str,
        item: &Item,
        stamp: Option<Stamp>,
        (own, offered): (Option<BucketRow>, BucketRow),
    ) -> Result<bool, Stop> {
        let Some(hosting) = offered.hosting.clone() else { return Ok(true) };
        let known = self.known(&item.subject)?;
        let saw_deletion = |heard: &Heard| {
            let would_have_it =
                heard.has_all_buckets && heard.covers(&item.subject) && hosting.is_copied_by(heard.group);
            would_have_it && Some(heard.floor) > stamp
        };
        let is_newer = known.is_some() && stamp > known && !self.heard().any(saw_deletion);
        // No root has deleted a bucket whose shard a running group has not closed.
        let is_served =
            hosting.state == ShardState::Open && !hosting.is_stale && hosting.route.groups() == [self.group];
        let is_wanted = match &own {
            None => self.buckets < BUCKETS_MAX && (is_newer || is_served),
            Some(_) => is_newer && !self.is_late,
        };
        let mut rows = groups::groups(&self.run.draft)?.into_iter();
        if !is_wanted || rows.any(|row| row.state == GroupState::Removed && hosting.route.has(row.profile.group)) {
            return Ok(true);
        }
        let mut row = BucketRow { history: None, hosting: None, ..settings(offered) };
        match own {
            Some(own) if !self.is_empty(name, &own)? => self.displace(name, own, &mut row)?,
            Some(_) if !self.discard(name)? => return Ok(false),
            _ => self.buckets += 1,
        }
        expected::record(self.run, &hosting.route.groups())?;
        // The bucket's creation has used up what an earlier bucket of the name had left.
        retained::take_quota(self.run, name)?;
        self.run.draft.put_row(key::bucket(name), &row);
        routes::assign(self.run, name, hosting.route.clone(), self.whole)?;
        let mut row = bucket_row(&self.run.draft, name)?;
        if let Some(own) = &mut row.hosting {
            // No backup that this root knows has the bucket's moves.
            own.handed_over = own.route.has_moved().then_some(self.run.timestamp);
            own.visited.clone_from(&hosting.visited);
        }
        self.run.draft.put_row(key::bucket(name), &row);
        if !hosting.visited.is_empty() {
            routes::remember_owners(self.run, name, &hosting.visited)?;
        }
        self.take_settings(name, item, stamp, &hosting)?;
        holding::follow(self.run, name, None, Basis::Decision)?;
        outbox::publish_bucket(self.run, name)?;
        Ok(true)
    }

    /// The group lacks the root's bucket. If it would have got it, the bucket was deleted. One with objects in the root stays.
    fn delete(&mut self, name: &str, stamp: Option<Stamp>, own: &BucketRow) -> Result<bool, Stop> {
        let subject = Subject::Bucket(name.to_owned());
        let (Some(hosting), Some(known), Some(stamp)) = (&own.hosting, self.known(&subject)?, stamp) else {
            return Ok(true);
        };
        let would_have_it = match marks::get(self.run, &subject)?.filter(|mark| !mark.groups.is_empty()) {
            Some(mark) => mark.groups.contains(&self.group),
            None => hosting.is_copied_by(self.group),
        };
        // A root of a later generation may not have known of the bucket's moves. Only the mark has those of a restored group.
        let needs_no_move = hosting.visited.is_empty() && hosting.is_copied_by(self.group);
        let is_comparable = stamp.generation == known.generation || needs_no_move;
        // Other groups may have taken writes since the root has continued.
        let is_in_time = !self.is_late || hosting.route.groups() == [self.group];
        let was_deleted = stamp > known && would_have_it && self.offer.has_all_buckets && is_comparable;
        if was_deleted && is_in_time && self.is_empty(name, own)? { self.discard(name) } else { Ok(true) }
    }

    fn is_empty(&self, name: &str, own: &BucketRow) -> Result<bool, ReadError> {
        Ok(shard::refusal(bucket::ensure_deletable(&self.run.draft, name, own))?.is_none())
    }

    /// Returns whether the bucket is gone. The root's spare copy may take several commands.
    fn discard(&mut self, name: &str) -> Result<bool, Stop> {
        if !clear::force(self.run, name)? {
            return Ok(false);
        }
        let own = bucket_row(&self.run.draft, name)?;
        tasks::discard(self.run, name, &own, self.whole)?;
        self.buckets = self.buckets.saturating_sub(1);
        Ok(true)
    }

    /// Makes the root's objects of an earlier bucket an orphan of the `next` bucket of that name.
    fn displace(&mut self, name: &str, own: BucketRow, next: &mut BucketRow) -> Result<(), Stop> {
        if let Some(task) = own.task() {
            self.run.draft.delete(Table::Catalog, place::task(task.order));
        }
        outbox::publish_bucket(self.run, name)?;
        routes::release(self.run, name, &own, false)?;
        import::forget_bucket(&mut self.run.draft, &own)?;
        let has_traces = moves::holding(&self.run.draft, name)?.is_some();
        let mut held = Holding { created: next.created, here: GroupId::ROOT, has_traces, ..Holding::default() };
        if kept::set_aside(self.run, name, &mut held, &[Span::ALL], None)? {
            next.history = own.history;
        }
        self.run.draft.put_row(key::moves::holding(name), &held);
        Ok(())
    }

    /// Stores the rows beside the bucket's own, and how new they are.
    fn take_settings(&mut self, name: &str, item: &Item, stamp: Option<Stamp>, offered: &Hosting) -> Result<(), Stop> {
        if let Some(stamp) = stamp.filter(|_| self.progress.is_some()) {
            marks::set(self.run, &item.subject, stamp, [offered.route.groups(), offered.visited.clone()].concat());
        }
        shard::store_settings(self.run, name, item, true)
    }

    /// How new the root's rows of a subject are; `None` if that is no longer recorded.
    fn known(&self, subject: &Subject) -> Result<Option<Stamp>, ReadError> {
        let marked = marks::get(self.run, subject)?.map(|mark| mark.stamp);
        Ok(self.progress.as_ref().map(|progress| marked.unwrap_or(progress.floor)))
    }

    /// What earlier pages say of the subjects that they lack.
    fn heard(&self) -> impl Iterator<Item = &Heard> {
        self.progress.iter().flat_map(|progress| &progress.heard)
    }
}

/// A group's row of a bucket, with the access version that the root had sent.
fn settings(mut row: BucketRow) -> BucketRow {
    let sent = row.hosting.as_ref().map(|hosting| hosting.root_access);
    row.access_changed = sent.filter(|access| *access != row.created);
    row
}
