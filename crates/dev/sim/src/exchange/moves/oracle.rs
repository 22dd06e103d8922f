//! What clients may see of each key, and the checks against it.
//!
//! A key must stay as its last write has left it, wherever it is served. Only the restore of a group that holds it may take it
//! back, and only as far as that group's backup.

use core::ops::ControlFlow;
use std::collections::{BTreeMap, BTreeSet};

use catalog::groups::{self, moves};
use catalog::history;
use catalog::query::{self, ListObjects, ListUploads, ListVersions, SegmentAt};
use catalog::rows::{BodyAt, ObjectRow, body_key};
use types::groups::{Route, Span};
use types::object::PlacementId;
use types::state::Table;
use types::{GroupId, OrderKey};

use super::super::check::{CHANGED, Checked, ERASED, FOREIGN, MISSING, NO_BODY, OUT_OF_ORDER, TWO_OWNERS};
use super::super::site::{Site, Sites, read};
use super::super::world::Log;

pub(super) const BUCKET: &str = "moving";
pub(super) const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];

/// For each key, the oldest of its states that a backup from now can hold.
pub(super) type Floors = BTreeMap<&'static str, usize>;

/// The large bodies of the groups.
pub(super) trait Stored {
    fn has(&self, group: GroupId, body: PlacementId) -> bool;
}

/// All that a client can learn of a key. A body is named by its digest.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Seen {
    versions: Vec<(OrderKey, bool, [u8; 32])>,
    parts: Vec<(OrderKey, Option<(u16, OrderKey)>)>,
    snapshots: Vec<(String, Vec<OrderKey>)>,
}

#[derive(Default)]
struct Past {
    /// Oldest first.
    states: Vec<Seen>,
    /// After a restore, and until the key is served again: any state from this one on is right.
    floor: Option<usize>,
    last_write: OrderKey,
    /// The group that has last served it.
    server: GroupId,
    /// The floors of the groups that were restored and have not served it since. A restored root may return it to one of them.
    restored_floors: BTreeMap<GroupId, usize>,
    /// An administrator has adopted a copy, which must be whole as of some earlier time.
    is_adopted: bool,
    /// What writes have made of an old copy while the key's owner was skipped. Only an adoption may serve these again.
    set_aside: Vec<Seen>,
}

pub(super) struct Oracle {
    keys: BTreeMap<&'static str, Past>,
    erased: BTreeSet<OrderKey>,
    restored: BTreeSet<GroupId>,
    /// The groups in which an administrator has purged an orphan.
    purged: BTreeSet<GroupId>,
}

impl Oracle {
    pub(super) fn new() -> Self {
        let keys = KEYS.map(|key| (key, Past { states: vec![Seen::default()], ..Past::default() })).into();
        Self { keys, erased: BTreeSet::new(), restored: BTreeSet::new(), purged: BTreeSet::new() }
    }

    /// Notes the keys of a site after a client's command.
    pub(super) fn record(&mut self, site: &Site) {
        for (key, past) in self.keys.iter_mut().filter(|(key, _)| serves(site, key)) {
            let seen = seen(site, key);
            past.states.extend((past.states.last() != Some(&seen)).then_some(seen));
        }
    }

    /// Notes an erasure in a group that owns the key, and hides it until a restored root has recorded the group's claim.
    pub(super) fn record_claimed(&mut self, site: &Site, key: &'static str) {
        let held = read(moves::holding(&site.state, BUCKET));
        if !serves(site, key) && held.is_some_and(|held| held.is_ahead && held.holds(Route::hash(key))) {
            self.keys.entry(key).or_default().states.push(seen(site, key));
        }
    }

    /// Notes a write to a group that does not know that the key has moved.
    pub(super) fn record_old_copy(&mut self, site: &Site, key: &'static str) {
        self.keys.entry(key).or_default().set_aside.push(seen(site, key));
    }

    /// Versions and events are sorted by their order keys.
    pub(super) fn record_order(&mut self, site: &Site, key: &'static str) -> Checked {
        let past = self.keys.entry(key).or_default();
        if core::mem::replace(&mut past.last_write, site.last_order()) > site.last_order() {
            return Err(format!("a write of {key} in group {} {OUT_OF_ORDER}", site.group));
        }
        Ok(())
    }

    pub(super) fn versions(&self, key: &str) -> Vec<OrderKey> {
        self.keys[key].states.last().into_iter().flat_map(|seen| &seen.versions).map(|(order, ..)| *order).collect()
    }

    pub(super) fn erase(&mut self, versions: Vec<OrderKey>) {
        self.erased.extend(versions);
    }

    pub(super) fn floors(&self, group: GroupId) -> Floors {
        let own =
            |past: &Past| past.restored_floors.get(&group).copied().filter(|_| self.restored.contains(&GroupId::ROOT));
        let floor = |past: &Past| past.floor.into_iter().chain(own(past)).min().unwrap_or(past.states.len() - 1);
        self.keys.iter().map(|(key, past)| (*key, floor(past))).collect()
    }

    /// A group is about to be replaced by its backup.
    pub(super) fn restore(&mut self, sites: &Sites, group: GroupId, floors: &Floors) {
        // A backup has what was erased since.
        self.erased.clear();
        self.restored.insert(group);
        for (key, past) in &mut self.keys {
            past.restored_floors.insert(group, floors[key]);
            let is_given = |site: &&Site| {
                let outgoing = read(moves::holding(&site.state, BUCKET)).and_then(|held| held.outgoing);
                outgoing.is_some_and(|it| it.given.is_some() && it.transfer.to == group && it.transfer.span.holds(key))
            };
            let owner =
                read(groups::route(&sites.root().state, BUCKET)).map_or(GroupId::ROOT, |route| route.owner(key));
            // Until the target has heard of it, a handover by the root is known to the root alone.
            let is_forgotten = group == GroupId::ROOT && past.server == group;
            if is_forgotten || owner == group || sites.current().iter().any(is_given) || past.floor.is_some() {
                (past.floor, past.last_write) =
                    (Some(floors[key].min(past.floor.unwrap_or(usize::MAX))), OrderKey::default());
            }
        }
    }

    /// An administrator has given up these spans.
    pub(super) fn give_up(&mut self, spans: &[Span]) {
        for (_, past) in self.keys.iter_mut().filter(|(key, _)| spans.iter().any(|span| span.holds(key))) {
            past.states.push(Seen::default());
            (past.floor, past.last_write) = (None, OrderKey::default());
        }
    }

    /// An owner gives a group keys without their rows.
    pub(super) fn cede(&mut self, to: GroupId) {
        self.restored.insert(to);
    }

    pub(super) fn purge(&mut self, group: GroupId) {
        self.purged.insert(group);
    }

    /// An administrator has adopted a copy of these spans.
    pub(super) fn adopt(&mut self, spans: &[Span]) {
        for (_, past) in self.keys.iter_mut().filter(|(key, _)| spans.iter().any(|span| span.holds(key))) {
            (past.is_adopted, past.last_write) = (true, OrderKey::default());
        }
    }

    pub(super) fn check(&mut self, sites: &Sites, stored: &dyn Stored) -> Checked {
        for (key, past) in &mut self.keys {
            let serving: Vec<&Site> = sites.current().into_iter().filter(|site| serves(site, key)).collect();
            let [site, others @ ..] = &serving[..] else {
                let lacks = |site: &&Site| {
                    site.bucket(BUCKET).is_some_and(|row| {
                        row.gate().is_some_and(|gate| gate.missing.iter().any(|span| span.holds(key)))
                    })
                };
                // A restored root can bring back a handover that the target was told had not happened. The target must still
                // have its copy then, unless an administrator has purged it.
                let has_kept = |site: &Site| {
                    self.purged.contains(&site.group)
                        || read(moves::holding(&site.state, BUCKET)).is_some_and(|held| held.keeps(Route::hash(key)))
                };
                let is_excused = |site: &Site| {
                    self.restored.contains(&site.group) || (self.restored.contains(&GroupId::ROOT) && has_kept(site))
                };
                match sites.current().into_iter().filter(lacks).find(|site| !is_excused(site)) {
                    Some(site) => return Err(format!("group {} {MISSING}", site.group)),
                    None => continue,
                }
            };
            if let Some(other) = others.first() {
                return Err(format!("{key} {TWO_OWNERS}: groups {} and {}", site.group, other.group));
            }
            let own_floor = past.restored_floors.remove(&site.group).filter(|_| self.restored.contains(&GroupId::ROOT));
            past.server = site.group;
            // The restore has undone the later writes, even if the root did not know then that the group owned the key.
            if own_floor.is_some() {
                past.last_write = OrderKey::default();
            }
            past.floor = past.floor.into_iter().chain(own_floor).min();
            let (seen, last) = (seen(site, key), past.states.len() - 1);
            // Whatever a restore or an adoption has undone, a write must follow the versions that are left.
            past.last_write = seen.versions.iter().map(|(order, ..)| *order).fold(past.last_write, Ord::max);
            if seen.versions.iter().any(|(order, ..)| self.erased.contains(order)) {
                return Err(format!("{key} {ERASED} in group {}", site.group));
            }
            // A backup from before a split can have snapshots. Clients of a sharded bucket see none, and they go with the orphan.
            let is_split = self.restored.contains(&site.group)
                && read(groups::route(&site.state, BUCKET)).is_some_and(|route| route.is_sharded())
                && (&past.states[last].versions, &past.states[last].parts) == (&seen.versions, &seen.parts);
            // An erasure also changes the snapshots in a copy, while nobody serves it.
            let is_same = |state: &Seen| (&state.versions, &state.parts) == (&seen.versions, &seen.parts);
            let is_adopted =
                core::mem::take(&mut past.is_adopted) && past.states.iter().chain(&past.set_aside).any(is_same);
            if !past.states[past.floor.take().unwrap_or(last)..].contains(&seen) && !is_adopted && !is_split {
                return Err(format!(
                    "{key} in group {} {CHANGED}: {seen:?} instead of {:?}",
                    site.group, past.states[last]
                ));
            }
            past.states.extend((past.states[last] != seen).then_some(seen));
            if !has_bodies(site, key, stored) {
                return Err(format!("{key} in group {} {NO_BODY}", site.group));
            }
        }
        sites.current().into_iter().try_for_each(check_listing)
    }

    /// Backups of all groups from this instant have each version once, when they are read by the root's route.
    pub(super) fn check_backup(&self, sites: &Sites, log: &mut Log) -> Checked {
        if !self.restored.is_empty() {
            return Ok(());
        }
        let route = read(groups::route(&sites.root().state, BUCKET)).unwrap_or_else(Route::in_root);
        let (list, mut found) = (ListVersions { bucket: BUCKET, max: 1000, ..ListVersions::default() }, Vec::new());
        for site in route.groups().into_iter().map(|group| sites.of(group)) {
            if !read(moves::has_keys(&site.state, BUCKET, site.group, &route)) {
                return Err(format!("the backup of group {} {MISSING}", site.group));
            }
            for entry in read(query::list_routed_versions(&site.state, &list, Some(&route))).versions {
                (!serves(site, &entry.key)).then(|| log.count("backed up in a handover"));
                found.push(entry.row.order);
            }
        }
        let mut expected: Vec<OrderKey> = KEYS.iter().flat_map(|key| self.versions(key)).collect();
        found.sort();
        expected.sort();
        if found == expected { Ok(()) } else { Err(format!("a backup has {found:?} instead of {expected:?}")) }
    }

    /// Once all is quiet, every key is served, and no group has anything else.
    pub(super) fn check_end(&self, sites: &Sites) -> Checked {
        if let Some(key) = self.keys.keys().find(|key| !sites.current().into_iter().any(|site| serves(site, key))) {
            return Err(format!("no group serves {key}"));
        }
        for site in sites.current() {
            let (mut has_foreign, mut inline, mut references) = (false, 0, 0);
            let mut count = |body: &BodyAt| match body {
                BodyAt::Inline => inline += 1,
                BodyAt::Placed(_) => references += 1,
                BodyAt::Nothing | BodyAt::Parts(_) => {}
            };
            let mut holders: Vec<OrderKey> =
                KEYS.iter().filter(|key| serves(site, key)).flat_map(|key| uploads(site, key)).collect();
            read(query::each_object(&site.state, |place, row| {
                has_foreign |= !serves(site, &place.key);
                holders.extend(if let BodyAt::Parts(holder) = row.body { Some(holder) } else { None });
                count(&row.body);
                ControlFlow::Continue(())
            }));
            read(query::each_part(&site.state, |holder, _, part| {
                has_foreign |= !holders.contains(&holder);
                count(&part.body);
                ControlFlow::Continue(())
            }));
            let rows =
                |prefix: &[u8]| site.state.rows[&Table::Catalog].keys().filter(|key| key.starts_with(prefix)).count();
            let is_settled = site.bucket(BUCKET).is_none_or(|row| row.ensure_settled().is_ok());
            let found = (site.state.count(Table::Bodies), rows(b"r"), rows(b"Yq") + rows(b"Yp") + rows(b"Xm"));
            if has_foreign || !is_settled || found != (inline, references, 0) {
                return Err(format!(
                    "a move has left rows in group {}: {found:?} for {inline} and {references} bodies",
                    site.group
                ));
            }
        }
        Ok(())
    }
}

pub(super) fn serves(site: &Site, key: &str) -> bool {
    site.bucket(BUCKET).is_some_and(|row| row.admits(Some(key)).is_ok()) && !is_unsure(site)
}

/// Whether this is a restored group that only serves reads of its backup, because the bucket may have moved since.
pub(super) fn is_unsure(site: &Site) -> bool {
    read(moves::possible_owner(&site.state, BUCKET)).is_some()
}

/// Newest first.
pub(super) fn versions(site: &Site, key: &str) -> Vec<ObjectRow> {
    let mut rows = Vec::new();
    read(query::visit_versions(&site.state, BUCKET, key, |row| {
        rows.push(row.clone());
        ControlFlow::Continue(())
    }));
    rows
}

pub(super) fn uploads(site: &Site, key: &str) -> Vec<OrderKey> {
    let list = ListUploads { bucket: BUCKET, prefix: key, max: 1000, ..ListUploads::default() };
    read(query::list_uploads(&site.state, &list)).uploads.into_iter().map(|entry| entry.upload).collect()
}

fn in_snapshots(site: &Site, key: &str) -> Vec<(String, Vec<ObjectRow>)> {
    let list = ListVersions { bucket: BUCKET, prefix: key, max: 1000, ..ListVersions::default() };
    let at = |position| {
        read(history::list_versions_at(&site.state, &list, position))
            .versions
            .into_iter()
            .map(|entry| entry.row)
            .collect()
    };
    read(history::snapshots(&site.state, BUCKET)).into_iter().map(|(name, row)| (name, at(row.position))).collect()
}

fn seen(site: &Site, key: &str) -> Seen {
    let mut parts = Vec::new();
    for upload in uploads(site, key) {
        let rows =
            read(query::part_rows(&site.state, upload)).into_iter().map(|(number, row)| Some((number, row.order)));
        parts.extend([None].into_iter().chain(rows).map(|part| (upload, part)));
    }
    let orders = |(name, rows): (String, Vec<ObjectRow>)| (name, rows.iter().map(|row| row.order).collect());
    Seen {
        versions: versions(site, key).iter().map(|row| (row.order, row.marker, row.digest)).collect(),
        parts,
        snapshots: in_snapshots(site, key).into_iter().map(orders).collect(),
    }
}

fn has_bodies(site: &Site, key: &str, stored: &dyn Stored) -> bool {
    let is_there = |at: &SegmentAt| match at {
        SegmentAt::Inline(key) => query::inline_body(&site.state, key).is_ok(),
        SegmentAt::Placed(body) => stored.has(site.group, body.id),
    };
    let is_whole = |row: ObjectRow| {
        let segments = query::layout(&site.state, &row, 0..row.len).unwrap_or_default();
        segments.iter().filter(|segment| is_there(&segment.at)).map(|segment| segment.len).sum::<u64>() == row.len
    };
    let mut parts = uploads(site, key).into_iter().flat_map(|upload| read(query::part_rows(&site.state, upload)));
    let has_parts = parts.all(|(number, part)| match part.body {
        BodyAt::Placed(body) => is_there(&SegmentAt::Placed(body)),
        _ => is_there(&SegmentAt::Inline(body_key(part.order, number))),
    });
    has_parts
        && versions(site, key)
            .into_iter()
            .chain(in_snapshots(site, key).into_iter().flat_map(|(_, rows)| rows))
            .all(is_whole)
}

fn check_listing(site: &Site) -> Checked {
    if site.bucket(BUCKET).is_none_or(|row| row.admits(None).is_err()) || is_unsure(site) {
        return Ok(());
    }
    let page =
        read(query::list_objects(&site.state, &ListObjects { bucket: BUCKET, max: 1000, ..ListObjects::default() }));
    if page.objects.iter().all(|(key, _)| serves(site, key)) {
        Ok(())
    } else {
        Err(format!("group {} {FOREIGN}", site.group))
    }
}
