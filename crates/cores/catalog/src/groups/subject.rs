//! The rows that groups copy from the root: which commands change them, and how they are listed, read and checked.

use core::ops::ControlFlow;
use std::collections::BTreeSet;

use types::attributes::DocumentKind;
use types::command::Operate;
use types::groups::{DELIVERY_ITEMS_MAX, DELIVERY_LEN_MAX, ITEM_LEN_MAX, Item, Page, Route, Subject, Value};
use types::history::Change;
use types::identity::{IdentityChange, Role};
use types::kms::{KmsKey, is_key_name};
use types::limits::ROLE_NAME_LEN_MAX;
use types::notify::{Notify, is_target_name};
use types::state::{ReadError, StateRead, Table};
use types::{GroupId, Op, OrderKey, Refusal};

use crate::check::{ensure, is_access_key, is_bucket_name};
use crate::draft::Draft;
use crate::logic::LOGIC_WITH_ROOT_RECOVERY;
use crate::query;
use crate::rows::notify::{self, RulesRow, TargetRow};
use crate::rows::{
    AccessKeyRow, BucketRow, DocumentRow, KmsKeyRow, LifecycleRow, RetiredSecretRow, RevokedTokenRow, RoleRow,
    RotationRow, Row, key,
};

/// The subject that a command changes. Only the root executes such a command.
pub(crate) fn changed_by(op: &Op) -> Option<Subject> {
    Some(match op {
        Op::CreateBucket(op) => Subject::Bucket(op.bucket.clone()),
        Op::DeleteBucket(op) => Subject::Bucket(op.bucket.clone()),
        Op::SetVersioning(op) => Subject::Bucket(op.bucket.clone()),
        Op::ConfigureBucket(op) => Subject::Bucket(op.bucket.clone()),
        Op::History(op) if matches!(op.change, Change::Fork { .. } | Change::RevertSettings { .. }) => {
            Subject::Bucket(op.bucket.clone())
        }
        Op::PutAccessKey(op) => Subject::Key(op.access_key.clone()),
        Op::DeleteAccessKey(op) => Subject::Key(op.access_key.clone()),
        Op::ChangeIdentity(change) => match &**change {
            IdentityChange::PutKey(put) => Subject::Key(put.access_key.clone()),
            IdentityChange::PutRole(Role { name, .. }) | IdentityChange::DeleteRole(name) => {
                Subject::Role(name.clone())
            }
            IdentityChange::PutKmsKey(KmsKey { name, .. }) | IdentityChange::DeleteKmsKey(name) => {
                Subject::KmsKey(name.clone())
            }
            IdentityChange::Rotate(_) => Subject::Rotation,
        },
        Op::Operate(Operate::RevokeGatewayToken(id)) => Subject::Token(*id),
        Op::Notify(notify) => match &**notify {
            Notify::PutTarget { target, .. } => Subject::Target(target.name.clone()),
            Notify::DeleteTarget(name) => Subject::Target(name.clone()),
            Notify::Advance(..) | Notify::Prune(_) | Notify::Replicate(_) => return None,
        },
        _ => return None,
    })
}

/// The keys of the rows that a subject can have, in the order of [`Item::rows`].
pub(crate) fn places(subject: &Subject) -> Vec<Vec<u8>> {
    match subject {
        Subject::Rotation => vec![key::rotation()],
        Subject::Key(id) => vec![key::access_key(id), key::limited_key(id), key::disabled_key(id)],
        Subject::Role(name) => vec![key::role(name)],
        Subject::Token(id) => vec![key::revoked_token(*id)],
        Subject::KmsKey(name) => vec![key::kms_key(name)],
        Subject::RetiredSecret(id, order) => vec![key::retired_secret(id, *order)],
        Subject::Target(name) => vec![notify::target_key(name)],
        Subject::Bucket(name) => {
            let documents = DocumentKind::ALL.map(|kind| key::document(name, kind));
            let rest = [key::lifecycle(name), notify::rules_key(name)];
            [key::bucket(name)].into_iter().chain(documents).chain(rest).collect()
        }
    }
}

/// The item that says that a subject does not exist.
pub(crate) fn absent(subject: Subject) -> Item {
    Item { rows: vec![Value::default(); places(&subject).len()], subject }
}

/// The root's rows of a subject, as a group gets them. A bucket of other groups is absent.
pub(crate) fn read(state: &dyn StateRead, subject: Subject, group: GroupId) -> Result<Item, ReadError> {
    if let Subject::Bucket(name) = &subject
        && !query::bucket(state, name)?.is_some_and(|row| is_copied(&row, group))
    {
        return Ok(absent(subject));
    }
    let mut rows = Vec::new();
    for place in places(&subject) {
        rows.push(Value(state.get(Table::Catalog, &place)?.unwrap_or_default()));
    }
    if let (Subject::Bucket(name), Some(rules)) = (&subject, rows.last_mut()) {
        let current = crate::notify::rules(state, name)?.current().to_vec();
        let row = (!current.is_empty()).then(|| RulesRow(vec![(OrderKey::default(), current)]));
        rules.0 = row.map(|row| row.to_value()).unwrap_or_default();
    }
    Ok(Item { subject, rows })
}

/// The first `max` subjects above `after` that exist, in order. Only those count that the group copies at the cluster version `logic`.
pub(crate) fn list(
    state: &dyn StateRead,
    (group, logic): (GroupId, u32),
    after: Option<&Subject>,
    max: usize,
) -> Result<Vec<Subject>, ReadError> {
    type Parse = fn(&[u8]) -> Option<Subject>;
    fn text(name: &[u8]) -> Option<String> {
        String::from_utf8(name.to_vec()).ok()
    }
    let access_key: Parse = |name| text(name).map(Subject::Key);
    let kinds: [(Vec<u8>, Parse); 9] = [
        (key::rotation(), |_| Some(Subject::Rotation)),
        (key::all_access_keys().to_vec(), access_key),
        (key::all_limited_keys().to_vec(), access_key),
        (key::all_disabled_keys().to_vec(), access_key),
        (key::all_roles().to_vec(), |name| text(name).map(Subject::Role)),
        (key::all_revoked_tokens(), |id| Some(Subject::Token(u64::from_be_bytes(id.try_into().ok()?)))),
        (notify::target_key(""), |name| text(name).map(Subject::Target)),
        (key::kms_key(""), |name| text(name).map(Subject::KmsKey)),
        (key::all_buckets().to_vec(), |name| text(name).map(Subject::Bucket)),
    ];
    let retired_secret: Parse = |rest| {
        let (id, order) = rest.split_last_chunk()?;
        Some(Subject::RetiredSecret(text(id.strip_suffix(&[0])?)?, OrderKey::from_bytes(order)))
    };
    let secrets = (logic >= LOGIC_WITH_ROOT_RECOVERY).then(|| (key::all_retired_secrets(), retired_secret));
    let resumes = after.map(places).unwrap_or_default();
    let mut found = BTreeSet::new();
    for (prefix, parse) in kinds.into_iter().chain(secrets) {
        let start = resumes.iter().find(|place| place.starts_with(&prefix)).unwrap_or(&prefix);
        let mut count = 0;
        query::visit_range(state, (start, &key::successor(&prefix)), |place, value| {
            let subject = parse(&place[prefix.len()..]).ok_or_else(|| key::foreign(place))?;
            match after {
                // The scan starts at `after` within its kind, so a lower subject is of an earlier kind.
                Some(after) if subject < *after => return Ok(ControlFlow::Break(())),
                Some(after) if subject == *after => return Ok(ControlFlow::Continue(())),
                _ => {}
            }
            let is_bucket = matches!(subject, Subject::Bucket(_));
            if !is_bucket || is_copied(&BucketRow::from_value(value)?, group) {
                found.insert(subject);
                count += 1;
            }
            Ok(if count < max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) })
        })?;
    }
    Ok(found.into_iter().take(max).collect())
}

/// The items of a delivery, within its limits.
#[derive(Default)]
pub(super) struct Load {
    pub(super) items: Vec<Item>,
    len: usize,
}

impl Load {
    /// Adds an item, and returns whether it fit. The first always fits.
    pub(super) fn add(&mut self, item: Item) -> bool {
        self.len += item.rows_len();
        let fits = self.items.is_empty() || (self.items.len() < DELIVERY_ITEMS_MAX && self.len <= DELIVERY_LEN_MAX);
        self.items.extend(fits.then_some(item));
        fits
    }
}

/// As many of the subjects above `after` as fit one page.
pub(super) fn page(
    state: &dyn StateRead,
    group: GroupId,
    after: Option<&Subject>,
    subjects: impl IntoIterator<Item = Subject>,
) -> Result<(Page, Vec<Item>), ReadError> {
    let (mut load, mut is_last) = (Load::default(), true);
    for subject in subjects {
        is_last = load.add(read(state, subject, group)?);
        if !is_last {
            break;
        }
    }
    Ok((Page { after: after.cloned(), is_last }, load.items))
}

fn is_copied(row: &BucketRow, group: GroupId) -> bool {
    row.hosting.as_ref().is_some_and(|hosting| hosting.is_copied_by(group))
}

/// Whether rows may be looked up by the subject's name.
pub(crate) fn check_name(subject: &Subject) -> Result<(), Refusal> {
    let is_valid = match subject {
        Subject::Rotation | Subject::Token(_) => true,
        Subject::Key(id) | Subject::RetiredSecret(id, _) => is_access_key(id),
        Subject::Role(name) => (1..=ROLE_NAME_LEN_MAX).contains(&name.len()),
        Subject::KmsKey(name) => is_key_name(name),
        Subject::Target(name) => is_target_name(name),
        Subject::Bucket(name) => is_bucket_name(name),
    };
    ensure(is_valid, "a subject has a name that no row can have")
}

/// Checks an item for a group. A row that cannot be decoded would stop every replica that reads it later.
pub(crate) fn check(item: &Item, group: GroupId) -> Result<(), Refusal> {
    fn decodes<R: Row>(value: &Value) -> bool {
        value.0.is_empty() || R::from_value(&value.0).is_ok()
    }
    check_name(&item.subject)?;
    // A task adds a few bytes after the root has checked the length.
    let fits = item.rows.len() == places(&item.subject).len() && item.rows_len() <= ITEM_LEN_MAX + 1024;
    ensure(fits, "an item has the wrong number of rows, or is too long")?;
    let is_valid = match (&item.subject, &item.rows[..]) {
        (Subject::Rotation, rows) => rows.iter().all(decodes::<RotationRow>),
        (Subject::Key(_), rows) => rows.iter().all(decodes::<AccessKeyRow>),
        (Subject::Role(_), rows) => rows.iter().all(decodes::<RoleRow>),
        (Subject::Token(_), rows) => rows.iter().all(decodes::<RevokedTokenRow>),
        (Subject::KmsKey(_), rows) => rows.iter().all(decodes::<KmsKeyRow>),
        (Subject::RetiredSecret(..), rows) => rows.iter().all(decodes::<RetiredSecretRow>),
        (Subject::Target(_), rows) => rows.iter().all(decodes::<TargetRow>),
        (Subject::Bucket(_), _) if item.rows_len() == 0 => true,
        (Subject::Bucket(_), [bucket, documents @ .., lifecycle, rules]) => {
            let is_own = |row: BucketRow| row.route().is_some_and(Route::is_valid) && is_copied(&row, group);
            BucketRow::from_value(&bucket.0).is_ok_and(is_own)
                && documents.iter().all(decodes::<DocumentRow>)
                && decodes::<LifecycleRow>(lifecycle)
                && decodes::<RulesRow>(rules)
        }
        (Subject::Bucket(_), _) => false,
    };
    ensure(is_valid, "an item has a malformed row, or a bucket of other groups")
}

/// Stores the value of a copied row, or deletes the row. An unchanged row is not written.
pub(crate) fn store(draft: &mut Draft<'_>, place: Vec<u8>, Value(value): &Value) -> Result<(), ReadError> {
    if draft.get(Table::Catalog, &place)?.unwrap_or_default() == value {
        return Ok(());
    }
    if value.is_empty() {
        draft.delete(Table::Catalog, place);
    } else {
        draft.put(Table::Catalog, place, value.clone());
    }
    Ok(())
}
