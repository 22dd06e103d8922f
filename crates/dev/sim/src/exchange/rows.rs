//! The rows that groups copy: changes of every kind, and the check that a restore of the root takes no intact group back.
//!
//! A group is *intact* unless it was restored itself, or the root has continued without it, and it has not completed a copy since.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use catalog::groups::recovery;
use catalog::query;
use catalog::rows::{BucketRow, ShardState, TaskKind};
use catalog::testing::copied;
use types::attributes::{BucketChange, ConfigureBucket, DocumentKind, LockRule};
use types::command::{DeleteAccessKey, Operate, PutAccessKey, SetVersioning, Versioning};
use types::groups::{Generation, Phase, Subject, Value};
use types::identity::{IdentityChange, Role, Rotation, RotationStage};
use types::kms::KmsKey;
use types::lifecycle::{Expiration, Lifecycle, LifecycleRule};
use types::notify::{Cursor, Notify, Target};
use types::{GroupId, Op, OrderKey, Outcome};

use super::Mutant;
use super::check::{Checked, LOST_BUCKET, REVIVED, UNDONE, WENT_BACK};
use super::clients::ACCESS_KEYS;
use super::site::{GROUPS, Site, Sites, read};
use crate::random::Random;

/// The name of the key, the role, the target and the KMS key that [`Rows::change`] changes.
pub(super) const NAME: &str = "extra";
const TOKENS: [u64; 2] = [1, 2];

/// A subject and, for a bucket, the command that created it.
type Id = (Subject, OrderKey);
/// The rows of each subject, as far as the root and a group store them alike.
pub(super) type Values = BTreeMap<Id, Vec<Value>>;

/// What one group has held.
#[derive(Default)]
struct Held {
    /// For each subject, the earliest place in its history that explains all that the group has held.
    versions: BTreeMap<Id, usize>,
    /// Its buckets, and whether each has versioning and Object Lock.
    buckets: BTreeMap<Id, (bool, bool)>,
    /// The root has continued without it. Only the buckets that it holds alone, and that nobody has changed since, are checked.
    is_skipped: bool,
    /// That root knew no group. The rows that are no buckets are then checked too.
    has_lone_root: bool,
    /// The generation of its rows before it had a copy from the present root.
    generation: Option<Generation>,
    /// The root has continued without a group whose rows are of a later generation. They may be of another history, and replace
    /// what this group has got meanwhile.
    is_outranked: bool,
    /// Its last command at the last check.
    checked: OrderKey,
}

pub(super) struct Rows {
    random: Random,
    mutant: Option<Mutant>,
    serial: u32,
    /// Whether buckets are never deleted or forked, and may be orphans of moves that restores have undone.
    is_moving: bool,
    /// Each value that a client's change has given to a subject, oldest first.
    history: BTreeMap<Id, Vec<Vec<Value>>>,
    /// The buckets that a root has begun to delete, or to create as a fork.
    may_go: BTreeSet<Id>,
    /// The buckets that a group has deleted.
    gone: BTreeSet<Id>,
    /// Those of them that the recovering root must delete too.
    doomed: Vec<Id>,
    /// The buckets that clients have changed since the root was last restored.
    changed: BTreeSet<Subject>,
    /// What those changes have left. No offer may undo them.
    written: Values,
    /// The root's last command at the last check.
    checked: OrderKey,
    held: BTreeMap<GroupId, Held>,
}

impl Rows {
    pub(super) fn new(seed: u64, mutant: Option<Mutant>, is_moving: bool) -> Self {
        Self {
            random: Random::new(seed, "rows"),
            mutant,
            serial: 0,
            is_moving,
            history: BTreeMap::new(),
            may_go: BTreeSet::new(),
            gone: BTreeSet::new(),
            doomed: Vec::new(),
            changed: BTreeSet::new(),
            written: Values::new(),
            checked: OrderKey::default(),
            held: GROUPS[1..].iter().map(|group| (*group, Held::default())).collect(),
        }
    }

    /// Changes a random kind of row at the root.
    pub(super) fn change(&mut self, root: &mut Site, buckets: &[&str]) {
        self.serial += 1;
        let (serial, name, keeps) = (self.serial, NAME.to_owned(), !self.random.one_in(3));
        let bucket = (*self.random.pick(buckets)).to_owned();
        let configure = |change| Op::ConfigureBucket(ConfigureBucket { bucket: bucket.clone(), change });
        let identity = |change| Op::ChangeIdentity(Box::new(change));
        // The checks of a move compare versions, and expect that versioning stays as it began.
        let protects = u64::from(!self.is_moving);
        let op = match (self.random.weighted(&[3, 2, 2, 2, 1, 1, 3, 2, 2, protects, protects]), keeps) {
            (0, true) => {
                Op::PutAccessKey(PutAccessKey { access_key: name, sealed: "-".into(), description: serial.to_string() })
            }
            (0, false) => Op::DeleteAccessKey(DeleteAccessKey { access_key: name }),
            (1, true) => identity(IdentityChange::PutRole(Role { name, session_s_max: 900, ..Role::default() })),
            (1, false) => identity(IdentityChange::DeleteRole(name)),
            (2, true) => {
                let key =
                    KmsKey { service_key: name.clone(), name, buckets: Vec::new(), cache_s: 1, probe: "-".into() };
                identity(IdentityChange::PutKmsKey(key))
            }
            (2, false) => identity(IdentityChange::DeleteKmsKey(name)),
            (3, true) => {
                let target =
                    Target { name, address: String::new(), buckets: Vec::new(), sealed: Bytes::new(), store: None };
                Op::Notify(Box::new(Notify::PutTarget { target, start: Cursor::default(), replaces: true }))
            }
            (3, false) => Op::Notify(Box::new(Notify::DeleteTarget(name))),
            (4, _) => Op::Operate(Operate::RevokeGatewayToken(*self.random.pick(&TOKENS))),
            (5, _) => {
                let commitment = *blake3::hash(&serial.to_be_bytes()).as_bytes();
                identity(IdentityChange::Rotate(Rotation { commitment, stage: RotationStage::Prepared }))
            }
            (6, _) => {
                let (id, expiration) = ("rule".to_owned(), Some(Expiration::Days(serial)));
                let rule = LifecycleRule { id, enabled: true, expiration, ..LifecycleRule::default() };
                configure(BucketChange::Lifecycle(keeps.then(|| Lifecycle { rules: vec![rule] })))
            }
            (7, _) => configure(BucketChange::Encrypted(keeps)),
            (8, _) => configure(BucketChange::InlineLimit(Some(1024 + serial))),
            (9, _) => Op::SetVersioning(SetVersioning { bucket, versioning: Versioning::Enabled }),
            _ => configure(BucketChange::Lock(LockRule { default: None })),
        };
        self.execute(root, op);
    }

    /// Executes a client's change at the root.
    pub(super) fn execute(&mut self, root: &mut Site, op: Op) {
        let (mut before, deleted) = (values(root), deleted_by(&op));
        let configured = if let Op::ConfigureBucket(configure) = &op { Some(configure.bucket.clone()) } else { None };
        let outcome = match self.mutant {
            Some(mutant) => mutant.execute_change(root, op),
            None => root.execute(op),
        };
        // The root's settings of a bucket count as new even if the client has repeated a value.
        self.changed.extend(configured.filter(|_| outcome == Outcome::Done).map(Subject::Bucket));
        // The deletion counts even if this root lacks the row, which a group may have.
        if let (Some(subject), Outcome::Done) = (deleted, outcome) {
            before.remove(&(subject, OrderKey::default()));
        }
        self.record(&before, root);
    }

    /// Notes what a client's request has changed at the root.
    pub(super) fn record(&mut self, before: &Values, root: &mut Site) {
        let now = values(root);
        // A bucket without remote groups is deleted at once, although former owners have copies.
        self.may_go.extend(before.keys().filter(|id| !now.contains_key(id)).cloned());
        for (id, value) in now {
            let history = self.history.entry(id.clone()).or_default();
            if history.is_empty() || before.get(&id) != Some(&value) {
                self.mutant.inspect(|mutant| mutant.after_client_change(root, &id.0));
                // A group to which the bucket has moved may replace its lifecycle rules.
                if !(self.is_moving && matches!(id.0, Subject::Bucket(_))) {
                    self.written.insert(id.clone(), value.clone());
                }
                history.push(value);
                self.changed.insert(id.0);
            }
        }
        for (name, row) in root.buckets() {
            if row
                .hosting
                .as_ref()
                .and_then(|hosting| hosting.task.as_ref())
                .is_some_and(|task| !matches!(task.kind, TaskKind::Versioning(_)))
            {
                self.may_go.insert((Subject::Bucket(name), row.created));
            }
        }
    }

    /// A site has just replaced the last one of its group.
    pub(super) fn restore(&mut self, sites: &Sites, group: GroupId) {
        self.doomed.clear();
        if group != GroupId::ROOT {
            self.held.insert(group, Held::default());
            return;
        }
        self.changed.clear();
        self.written.clear();
        // The new root does not know what the one before it has left for a skipped group.
        self.held.values_mut().filter(|held| held.is_skipped).for_each(|held| held.forget(|_| true));
        let groups = &sites.current()[1..];
        groups.iter().for_each(|site| self.note_generation(site));
        let is_whole = |site: &&Site| {
            let standing = site.standing();
            let is_blocked = site.buckets().iter().any(|(_, row)| state(row) == ShardState::Blocking);
            let has_buckets = standing.freshness.is_some_and(|freshness| !freshness.may_lack_buckets);
            !site.follows_lost_root && standing.position.phase == Phase::Complete && has_buckets && !is_blocked
        };
        for (name, row) in sites.root().buckets().into_iter().filter(|_| groups.iter().all(is_whole)) {
            let is_held = |site: &&Site| site.bucket(&name).is_some_and(|own| own.created == row.created);
            // The root keeps a bucket of which it has objects itself.
            let is_remote = row.route().is_some_and(|route| !route.has(GroupId::ROOT)) && row.gate().is_none();
            let is_doomed = is_remote && !groups.iter().any(is_held);
            let id = (Subject::Bucket(name), row.created);
            self.doomed.extend((is_doomed && self.gone.contains(&id)).then_some(id));
        }
    }

    /// Whether a root has continued without a group that has not completed a copy since.
    pub(super) fn has_skipped(&self) -> bool {
        self.held.values().any(|held| held.is_skipped)
    }

    /// The root continues without a group, which an administrator has skipped or the root does not know.
    pub(super) fn skip(&mut self, site: &Site, has_lone_root: bool) {
        self.doomed.clear();
        let held = self.held.entry(site.group).or_default();
        (held.is_skipped, held.has_lone_root) = (true, has_lone_root);
        held.forget(|(subject, _)| {
            let Subject::Bucket(name) = subject else { return !has_lone_root };
            let is_sole = |row: BucketRow| {
                row.admits(None).is_ok() && row.route().is_some_and(|route| route.groups() == [site.group])
            };
            !site.bucket(name).is_some_and(is_sole)
        });
    }

    pub(super) fn check(&mut self, sites: &Sites) -> Checked {
        let root = sites.root();
        if !self.doomed.is_empty() && read(recovery::awaited(&root.state)).is_empty() {
            let kept = values(root);
            if let Some(id) = self.doomed.drain(..).find(|id| kept.contains_key(id)) {
                return Err(format!("the root {REVIVED}: {id:?}"));
            }
        }
        let may_get_offer = sites.current().iter().any(|site| site.follows_lost_root);
        if core::mem::replace(&mut self.checked, root.last_order()) != root.last_order() && may_get_offer {
            let is_undone = |(id, now): &(Id, Vec<Value>)| self.written.get(id).is_some_and(|written| written != now);
            if let Some((id, _)) = values(root).into_iter().find(is_undone) {
                return Err(format!("the root {UNDONE}: {id:?}"));
            }
        }
        if self.is_moving && self.has_skipped() {
            self.record_combinations(root);
        }
        sites.current()[1..].iter().filter(|site| site.follows_lost_root).for_each(|site| self.note_generation(site));
        let skipped = self.held.values().filter(|held| held.is_skipped).filter_map(|held| held.generation).max();
        for site in &sites.current()[1..] {
            let mut held = self.held.remove(&site.group).unwrap_or_default();
            held.is_outranked |= held.generation < skipped;
            if held.is_skipped {
                let has_lone_root = held.has_lone_root;
                held.forget(|(subject, created)| {
                    let Subject::Bucket(name) = subject else { return !has_lone_root };
                    self.changed.contains(subject) || root.bucket(name).is_some_and(|row| row.created != *created)
                });
            }
            if held.is_outranked {
                held.versions.clear();
                held.is_outranked = may_get_offer || is_behind(site, root);
            }
            if core::mem::replace(&mut held.checked, site.last_order()) != site.last_order() {
                self.check_group(site, &mut held).map_err(|reason| format!("group {} {reason}", site.group))?;
            }
            self.held.insert(site.group, held);
        }
        Ok(())
    }

    fn note_generation(&mut self, site: &Site) {
        let floor = site.standing().freshness.and_then(|freshness| freshness.floor);
        self.held.entry(site.group).or_default().generation = floor.and_then(|floor| floor.generation);
    }

    /// The lifecycle rules of a skipped group join the settings that a client has changed meanwhile. No client has written the
    /// row that results.
    fn record_combinations(&mut self, root: &Site) {
        let is_changed = |subject: &Subject| matches!(subject, Subject::Bucket(_)) && self.changed.contains(subject);
        for (id, value) in values(root).into_iter().filter(|(id, _)| is_changed(&id.0)) {
            let history = self.history.entry(id).or_default();
            history.extend((history.last() != Some(&value)).then_some(value));
        }
    }

    fn check_group(&mut self, site: &Site, held: &mut Held) -> Checked {
        let standing = site.standing();
        if standing.is_stale {
            return Ok(());
        }
        let now = values(site);
        for id in held.buckets.keys().filter(|id| !now.contains_key(id)) {
            let Subject::Bucket(name) = &id.0 else { continue };
            let is_orphan = site.bucket(name).is_some_and(|row| row.created == id.1);
            if !self.is_moving && (is_orphan || !self.may_go.contains(id)) {
                return Err(format!("{LOST_BUCKET}: {id:?}"));
            }
            self.gone.insert(id.clone());
        }
        held.forget(|id| !now.contains_key(id));
        held.is_skipped &= site.follows_lost_root;
        for (id, value) in now {
            if held.is_skipped && !held.versions.contains_key(&id) {
                continue;
            }
            let (history, before) = (self.history.get(&id), held.versions.get(&id).copied().unwrap_or(0));
            let later = history.and_then(|history| history[before..].iter().position(|known| *known == value));
            let went_back = || {
                let last = history.and_then(|history| history.get(before));
                format!("{WENT_BACK}: {id:?} is {value:?}, and was {last:?}")
            };
            held.versions.insert(id.clone(), before + later.ok_or_else(went_back)?);
            let Subject::Bucket(name) = &id.0 else { continue };
            let row = site.bucket(name).unwrap_or_default();
            let protection = (row.versioning != Versioning::Off, row.lock.is_some());
            if held.buckets.insert(id.clone(), protection).is_some_and(|before| before > protection) {
                return Err(format!("{WENT_BACK}: {id:?} has lost its versioning or its lock"));
            }
        }
        Ok(())
    }
}

impl Held {
    fn forget(&mut self, matches: impl Fn(&Id) -> bool) {
        self.versions.retain(|id, _| !matches(id));
        self.buckets.retain(|id, _| !matches(id));
    }
}

/// All identities, absent or not, and the buckets that are no orphans.
pub(super) fn values(site: &Site) -> Values {
    let keys = ACCESS_KEYS.into_iter().chain([NAME]).map(|id| Subject::Key(id.to_owned()));
    let named = [Subject::Role, Subject::Target, Subject::KmsKey].map(|kind| kind(NAME.to_owned()));
    let rows = |subject: &Subject| read(copied(&site.state, subject.clone(), site.group)).rows;
    let mut values = Values::new();
    for subject in keys.chain(named).chain(TOKENS.map(Subject::Token)).chain([Subject::Rotation]) {
        values.insert((subject.clone(), OrderKey::default()), rows(&subject));
    }
    for (name, row) in site.buckets() {
        if matches!(state(&row), ShardState::Open | ShardState::Closed) {
            let lifecycle = read(query::lifecycle(&site.state, &name)).map(|row| row.order);
            let policy = read(query::document(&site.state, &name, DocumentKind::Policy)).map(|row| row.order);
            let settings = format!("{:?}", (row.encrypted, row.inline_limit, lifecycle, policy));
            values.insert((Subject::Bucket(name), row.created), vec![Value(settings.into())]);
        }
    }
    values
}

/// Whether a group has another value than the root for a subject that both have.
fn is_behind(site: &Site, root: &Site) -> bool {
    let sent = values(root);
    values(site).iter().any(|(id, own)| sent.get(id).is_some_and(|sent| sent != own))
}

/// The subject of a deletion that also succeeds if there is nothing to delete.
fn deleted_by(op: &Op) -> Option<Subject> {
    match op {
        Op::Notify(op) if matches!(**op, Notify::DeleteTarget(_)) => Some(Subject::Target(NAME.to_owned())),
        Op::ChangeIdentity(op) if matches!(**op, IdentityChange::DeleteKmsKey(_)) => {
            Some(Subject::KmsKey(NAME.to_owned()))
        }
        _ => None,
    }
}

fn state(row: &BucketRow) -> ShardState {
    row.hosting.as_ref().map(|hosting| hosting.state).unwrap_or_default()
}
