//! The retry window: what lets a client that lost an answer ask again and get the same one.
//!
//! Per key, the last [`RETRY_WINDOW_ITEMS`] outcomes are kept for [`RETRY_WINDOW_NS`] of consensus time. An
//! item past that time is invisible to the command that reads, so it makes no difference when, or whether, a
//! replica has removed the row; rows of [`Table::Retry`] stand outside the state digest for that reason.

use minicbor::{Decode, Encode};
use types::command::{Command, Op, RequestToken};
use types::groups::GroupOp;
use types::limits::{RETRY_WINDOW_ITEMS, RETRY_WINDOW_LEN_MAX, RETRY_WINDOW_NS};
use types::outcome::Aborted;
use types::state::{ReadError, StateRead, Table};
use types::{GroupId, OrderKey, Outcome, Refusal, Timestamp};

use crate::check;
use crate::draft::Draft;
use crate::logic::LOGIC_WITH_EFFECTS;
use crate::rows::{Row, key};

/// The number of a transaction, as in the encoding of [`Op`].
const TRANSACT: u8 = 20;
/// The number of a copy.
const COPY_OBJECT: u8 = 6;

/// A row of [`Table::Retry`]: the window of a key, or a marker.
#[derive(Clone, PartialEq, Eq, Debug, Default, Encode, Decode)]
pub(crate) struct WindowRow {
    /// Oldest first.
    #[n(0)]
    pub(crate) items: Vec<WindowItem>,
    /// The newest outcome that had to make room for others.
    #[n(1)]
    pub(crate) dropped: Option<OrderKey>,
    /// Only in a change marker, which has nothing else. From cluster version 9 on.
    #[n(2)]
    pub(crate) change: Option<ChangeMarker>,
}

/// The newest change of a key, where the key's current version does not show it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct ChangeMarker {
    /// The last entry of the command that wrote the marker. Its timestamp starts the marker's time.
    #[n(0)]
    pub(crate) order: OrderKey,
    /// Of the changes up to `order`, the one that was accepted last.
    #[n(1)]
    pub(crate) newest: ChangeTimes,
}

impl ChangeMarker {
    pub(crate) fn visible(&self, now: Timestamp) -> bool {
        is_visible(self.order, now)
    }

    pub(crate) fn into_row(self) -> WindowRow {
        WindowRow { change: Some(self), ..WindowRow::default() }
    }
}

/// When a change was accepted, and when it was ordered. Changes compare by their acceptance.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Encode, Decode)]
pub(crate) struct ChangeTimes {
    #[n(0)]
    pub(crate) accepted: Timestamp,
    #[n(1)]
    pub(crate) ordered: Timestamp,
}

impl Row for WindowRow {
    const NAME: &'static str = "retry";
}

impl WindowRow {
    /// Forgets one outcome: the oldest. With `spares_effects`, the oldest of a command that changed nothing, unless it is among the newest:
    /// many who lose a race must not make a false refusal of the retry of the one who won it. A refusal is needed for a while, too: what was
    /// sent before it, and is executed after it, must not be done after all.
    fn make_room(&mut self, spares_effects: bool) {
        let older = self.items.len().saturating_sub(RETRY_WINDOW_ITEMS / 2);
        let vain = self.items[..older].iter().position(|item| spares_effects && is_vain(&item.outcome));
        let gone = self.items.remove(vain.unwrap_or(0));
        self.dropped = self.dropped.max(Some(gone.order));
    }
}

/// An outcome that is kept.
#[derive(Clone, PartialEq, Eq, Debug, Encode, Decode)]
pub(crate) struct WindowItem {
    /// The command whose outcome it is; its timestamp starts the item's time.
    #[n(0)]
    pub(crate) order: OrderKey,
    /// Who asked.
    #[n(1)]
    pub(crate) principal: String,
    /// What was asked: the number of the operation.
    #[n(2)]
    pub(crate) operation: u8,
    /// The client's id of the call.
    #[n(3)]
    pub(crate) id: String,
    /// The digest of the payload, to which the id is bound.
    #[cbor(n(4), with = "minicbor::bytes")]
    pub(crate) digest: [u8; 32],
    /// What it gave.
    #[n(5)]
    pub(crate) outcome: Outcome,
}

impl WindowItem {
    pub(crate) fn visible(&self, now: Timestamp) -> bool {
        is_visible(self.order, now)
    }
}

fn is_visible(order: OrderKey, now: Timestamp) -> bool {
    now < order.timestamp.plus_ns(RETRY_WINDOW_NS)
}

/// Whether every item of a row of [`Table::Retry`] is past its time at `now`: a replica may then remove the
/// row whenever it likes, once it has executed everything up to `now`. A row that cannot be read is kept.
#[must_use]
pub fn is_expired(value: &[u8], now: Timestamp) -> bool {
    WindowRow::from_value(value).is_ok_and(|row| {
        !row.items.iter().any(|item| item.visible(now)) && !row.change.is_some_and(|marker| marker.visible(now))
    })
}

/// When the last item of a row of [`Table::Retry`] expires; `None` if it has none that can be read. This is cheaper than
/// [`is_expired`], but does not check the rest of the row.
#[must_use]
pub fn expiry(value: &[u8]) -> Option<Timestamp> {
    #[derive(Decode)]
    struct Orders {
        #[n(0)]
        items: Vec<Item>,
        #[n(2)]
        change: Option<Item>,
    }
    #[derive(Decode)]
    struct Item {
        #[n(0)]
        order: OrderKey,
    }
    let row: Orders = minicbor::decode(value.get(1..)?).ok()?;
    row.items.iter().chain(&row.change).map(|item| item.order.timestamp.plus_ns(RETRY_WINDOW_NS)).max()
}

/// The requests in a row of [`Table::Retry`] whose digests may cover keys that the ledger of the group `here` does not list for them:
/// transactions, and multi-key deletions that a move has brought from another group. The row is that of a request's first key.
pub fn with_unlisted_keys(value: &[u8], here: GroupId) -> Result<impl Iterator<Item = OrderKey>, ReadError> {
    let has_unlisted_keys = move |item: &WindowItem| {
        let deletes_several = matches!(&item.outcome, Outcome::Deleted(results) if results.len() > 1);
        item.operation == TRANSACT || (deletes_several && GroupId::of(item.order.id.replica) != here)
    };
    Ok(WindowRow::from_value(value)?.items.into_iter().filter(has_unlisted_keys).map(|item| item.order))
}

/// What the window of a command's key says of it.
pub(crate) enum Recall {
    /// Nothing: execute it.
    Fresh,
    /// It is a retry of this.
    Replay(Box<WindowItem>),
    /// The id was used for something else.
    Reused,
}

/// The retry window that a command with a request token belongs to.
pub(crate) struct Window<'a> {
    place: Vec<u8>,
    token: &'a RequestToken,
    principal: &'a str,
    operation: u8,
    /// See [`WindowRow::make_room`]. From version 3 of the logic on.
    spares_effects: bool,
    /// Those still visible, oldest first.
    items: Vec<WindowItem>,
    /// See [`WindowRow`].
    dropped: Option<OrderKey>,
}

impl<'a> Window<'a> {
    /// Reads the window; `None` for a command without a token, or whose first key is none (that item is refused).
    pub(crate) fn open(draft: &Draft<'_>, command: &'a Command, now: Timestamp) -> Result<Option<Self>, ReadError> {
        let Some(token) = &command.request else { return Ok(None) };
        // It removes what the key has here. To erase again does no harm.
        if matches!(command.op, Op::Erase(_)) {
            return Ok(None);
        }
        // Each step of a purge continues where the last one stopped.
        if matches!(&command.op, Op::Group(op) if matches!(**op, GroupOp::Purge(_))) {
            return Ok(None);
        }
        // Settling, restoring and pruning compare before they write, so a repetition finds nothing to do.
        if matches!(&command.op, Op::History(op) if op.keys().is_some()) {
            return Ok(None);
        }
        if let Op::DeleteObjects(delete) = &command.op
            && delete.items.first().is_none_or(|item| check::key(&item.key).is_err())
        {
            return Ok(None);
        }
        let (operation, place) = address(&command.op);
        let WindowRow { mut items, dropped, .. } = read(draft, &place)?;
        items.retain(|item| item.visible(now));
        // What is past its time leaves no trace: another replica may have removed the row.
        let dropped = dropped.filter(|order| is_visible(*order, now));
        let (principal, spares_effects) = (command.principal.as_str(), command.logic >= LOGIC_WITH_EFFECTS);
        Ok(Some(Self { place, token, principal, operation, spares_effects, items, dropped }))
    }

    fn own_item(&self) -> Option<usize> {
        self.items.iter().position(|item| {
            item.id == self.token.id && item.operation == self.operation && item.principal == self.principal
        })
    }

    /// Forgets the outcome of the command's earlier attempt.
    pub(crate) fn forget_own(&mut self) {
        if let Some(index) = self.own_item() {
            self.items.remove(index);
        }
    }

    pub(crate) fn recall(&self) -> Recall {
        match self.own_item().map(|index| &self.items[index]) {
            None => Recall::Fresh,
            Some(item) if item.digest == self.token.digest => Recall::Replay(Box::new(item.clone())),
            Some(_) => Recall::Reused,
        }
    }

    /// Keeps the outcome of a command that was executed.
    pub(crate) fn remember(mut self, draft: &mut Draft<'_>, order: OrderKey, outcome: &Outcome) {
        if !is_kept(outcome) {
            return;
        }
        self.items.push(WindowItem {
            order,
            principal: self.principal.to_owned(),
            operation: self.operation,
            id: self.token.id.clone(),
            digest: self.token.digest,
            outcome: outcome.clone(),
        });
        let mut row = WindowRow { items: self.items, dropped: self.dropped, change: None };
        while row.items.len() > RETRY_WINDOW_ITEMS {
            row.make_room(self.spares_effects);
        }
        let mut value = draft.encode(&row);
        while value.len() > RETRY_WINDOW_LEN_MAX && row.items.len() > 1 {
            row.make_room(self.spares_effects);
            value = draft.encode(&row);
        }
        draft.put(Table::Retry, self.place, value);
    }
}

/// Whether a command changed nothing.
fn is_vain(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Refused(_) | Outcome::Aborted(_) => true,
        Outcome::Deleted(results) => results.iter().all(|result| result.refused.is_some()),
        _ => false,
    }
}

/// Outcomes that tell the client to try again, or that the key has no part in, are not kept: the retry is
/// to be executed.
fn is_kept(outcome: &Outcome) -> bool {
    use Refusal::{Invalid, NoSuchBucket, NotEncrypted, PlacementTooOld, RequestIdReused, SourceChanged, TooManyRows};
    let (Outcome::Refused(refusal) | Outcome::Aborted(Aborted { refusal, .. })) = outcome else { return true };
    if matches!(refusal, Refusal::Unsettled | Refusal::History(_) | Refusal::WrongGroup | Refusal::Group(_)) {
        return false;
    }
    !matches!(
        refusal,
        NoSuchBucket | NotEncrypted | PlacementTooOld | SourceChanged | RequestIdReused | TooManyRows | Invalid(_)
    )
}

pub(crate) fn read(draft: &Draft<'_>, place: &[u8]) -> Result<WindowRow, ReadError> {
    Ok(draft.get(Table::Retry, place)?.map(|value| WindowRow::from_value(&value)).transpose()?.unwrap_or_default())
}

/// The number of an operation, as in the encoding of [`Op`], and the row of its window: in the slot of the key
/// that it names (of the first that is written, where there are several), or beside what a `*` command names.
fn address(op: &Op) -> (u8, Vec<u8>) {
    match op {
        Op::Genesis(_) => (0, key::shared_window(b'g', "")),
        Op::CreateBucket(op) => (1, key::shared_window(b'b', &op.bucket)),
        Op::DeleteBucket(op) => (2, key::shared_window(b'b', &op.bucket)),
        Op::SetVersioning(op) => (3, key::shared_window(b'b', &op.bucket)),
        // One attempt of a copy may share the source's body, and another read it.
        Op::PutObject(op) if op.source.is_some() => (COPY_OBJECT, key::window(&op.bucket, &op.key)),
        Op::PutObject(op) => (4, key::window(&op.bucket, &op.key)),
        Op::DeleteObjects(op) => (5, key::window(&op.bucket, op.items.first().map_or("", |item| item.key.as_str()))),
        Op::CopyObject(op) => (COPY_OBJECT, key::window(&op.bucket, &op.key)),
        Op::CreateUpload(op) => (7, key::window(&op.bucket, &op.key)),
        Op::UploadPart(op) => (8, key::window(&op.bucket, &op.key)),
        Op::CompleteUpload(op) => (9, key::window(&op.bucket, &op.key)),
        Op::AbortUpload(op) => (10, key::window(&op.bucket, &op.key)),
        Op::PutAccessKey(op) => (11, key::shared_window(b'k', &op.access_key)),
        Op::DeleteAccessKey(op) => (12, key::shared_window(b'k', &op.access_key)),
        Op::ChangeIdentity(_) => (34, key::shared_window(b'I', "")),
        Op::PutNode(op) => (13, key::shared_window(b'n', &op.member.replica.to_string())),
        Op::Operate(_) => (50, key::shared_window(b'm', "")),
        Op::Batch(_) => (23, key::window("", "")),
        Op::Barrier => (17, key::shared_window(b'r', "")),
        Op::AdmitNode(op) => (16, key::shared_window(b'n', &op.label)),
        Op::BeginEpoch(_) => (14, key::shared_window(b'e', "")),
        Op::ConfigureBucket(op) => (18, key::shared_window(b'b', &op.bucket)),
        Op::ChangeObject(op) => (19, key::window(&op.bucket, &op.key)),
        Op::Autopilot(_) => (46, key::window("", types::command::Autopilot::KEY)),
        Op::Notify(_) => (61, key::window("", types::notify::Notify::KEY)),
        Op::History(op) => (77, key::shared_window(b'b', &op.bucket)),
        Op::Group(_) => (100, key::shared_window(b'G', "")),
        Op::PutZone(op) => (15, key::shared_window(b'z', &op.zone)),
        Op::ConfigureStorage(_) => (22, key::shared_window(b'V', "")),
        Op::Erase(op) => (21, key::window(&op.bucket, &op.key)),
        Op::Transact(_) => {
            let (bucket, object) = op.first_key().unwrap_or_default();
            (TRANSACT, key::window(bucket, object))
        }
    }
}

/// What the retry window of a key knows of a request id.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::large_enum_variant, reason = "there is one at a time, for a moment")]
pub enum Recollection {
    /// A command with this id was executed.
    Executed {
        /// The number of its operation, as in the encoding of [`Op`].
        operation: u8,
        /// The order key of its first entry.
        order: OrderKey,
        /// What it gave.
        outcome: Outcome,
    },
    /// None was whose outcome is kept, at or behind this timestamp. Of what was before, nothing is known any more.
    NotSince(Timestamp),
}

impl Recollection {
    /// Whether a copy was executed under the ID.
    #[must_use]
    pub fn is_copy(&self) -> bool {
        matches!(self, Self::Executed { operation: COPY_OBJECT, .. })
    }
}

/// Asks the window of an object key, or of a bucket itself where `object` is empty, for the newest command that this principal sent
/// under this id. `now`: about the time of the newest command.
pub(crate) fn recollect(
    state: &dyn StateRead,
    (bucket, object): (&str, &str),
    (principal, id): (&str, &str),
    now: Timestamp,
) -> Result<Recollection, ReadError> {
    let place = if object.is_empty() { key::shared_window(b'b', bucket) } else { key::window(bucket, object) };
    let row = read(&Draft::new(state), &place)?;
    let mut newest_first = row.items.into_iter().rev();
    let found = newest_first.find(|item| item.principal == principal && item.id == id && item.visible(now));
    Ok(match found {
        Some(WindowItem { operation, order, outcome, .. }) => Recollection::Executed { operation, order, outcome },
        None => {
            let dropped = row.dropped.map_or(Timestamp::ZERO, |order| order.timestamp.next());
            Recollection::NotSince(dropped.max(now.minus_ns(RETRY_WINDOW_NS)))
        }
    })
}

/// An outcome in the retry window of a key.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct StoredOutcome {
    /// The token that a retry must have.
    pub token: RequestToken,
    /// The order key of the command's first entry.
    pub order: OrderKey,
    /// The command's outcome.
    pub outcome: Outcome,
}

/// The outcomes that the retry window of an object key has for a principal.
pub fn stored_outcomes(
    state: &dyn StateRead,
    (bucket, object): (&str, &str),
    principal: &str,
    now: Timestamp,
) -> Result<Vec<StoredOutcome>, ReadError> {
    if !check::is_bucket_name(bucket) || check::key(object).is_err() {
        return Ok(Vec::new());
    }
    let row = read(&Draft::new(state), &key::window(bucket, object))?;
    let own = row.items.into_iter().filter(|item| item.principal == principal && item.visible(now));
    let stored = |WindowItem { id, digest, order, outcome, .. }| StoredOutcome {
        token: RequestToken { id, digest },
        order,
        outcome,
    };
    Ok(own.map(stored).collect())
}

/// Removes what the windows hold of a key. What is past its time is not looked at: another replica may have removed it.
pub(crate) fn forget(draft: &mut Draft<'_>, (bucket, object): (&str, &str), now: Timestamp) -> Result<(), ReadError> {
    draft.delete(Table::Retry, key::window(bucket, object));
    draft.delete(Table::Retry, key::changed(bucket, object));
    let mut completed = Vec::new();
    draft.scan_prefix(Table::Retry, &key::completions_of(bucket, object), &mut |place, value| {
        if !is_expired(value, now) {
            completed.push(place.to_vec());
        }
        core::ops::ControlFlow::Continue(())
    })?;
    completed.into_iter().for_each(|place| draft.delete(Table::Retry, place));
    Ok(())
}

/// Keeps, under the upload's own key, what completing it gave: S3 answers a repeated completion as the first,
/// also without a request id. Bound to the parts that were listed.
pub(crate) fn remember_completion(draft: &mut Draft<'_>, place: Vec<u8>, item: WindowItem) {
    draft.put(Table::Retry, place, WindowRow { items: vec![item], ..WindowRow::default() }.to_value());
}

/// The completion kept there, if it is of these parts and still visible.
pub(crate) fn recall_completion(
    draft: &Draft<'_>,
    place: &[u8],
    parts: &[u8; 32],
    now: Timestamp,
) -> Result<Option<WindowItem>, ReadError> {
    Ok(read(draft, place)?.items.into_iter().find(|item| item.digest == *parts && item.visible(now)))
}
