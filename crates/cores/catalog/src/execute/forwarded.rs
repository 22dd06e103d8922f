//! Lets only one copy of a forwarded command take effect.
//!
//! The first copy leaves a marker in [`Table::Retry`]. Both copies touch the same slots, so the second one sees it.
//! The marker is a row of its own, because a busy key soon displaces an item from its retry window. It holds no name and
//! no outcome, so an erasure need not remove it, and a late copy cannot bring an erased object back.

use types::command::ForwardId;
use types::limits::RETRY_WINDOW_NS;
use types::state::{ReadError, Table};
use types::{OrderKey, Outcome, Timestamp};

use crate::draft::Draft;
use crate::retry::{self, WindowItem, WindowRow};
use crate::rows::{Row, key};

/// How far a copy's timestamp may be from [`ForwardId::sent`]. Two copies within it are closer than a marker's lifetime.
const DISTANCE_NS_MAX: u64 = RETRY_WINDOW_NS / 2;

/// Where a copy is among the copies of its command.
pub(crate) enum Arrival {
    First,
    /// The copy with this order key was executed before it.
    After(OrderKey),
    /// The marker of an earlier copy may have expired.
    OutOfTime,
}

pub(super) fn arrival(draft: &Draft<'_>, id: ForwardId, now: Timestamp) -> Result<Arrival, ReadError> {
    if now.0.abs_diff(id.sent.0) >= DISTANCE_NS_MAX {
        return Ok(Arrival::OutOfTime);
    }
    let marker = retry::read(draft, &key::forwarded(&id.nonce))?;
    Ok(marker.items.iter().find(|item| item.visible(now)).map_or(Arrival::First, |item| Arrival::After(item.order)))
}

pub(super) fn remember(draft: &mut Draft<'_>, id: ForwardId, order: OrderKey) {
    let (principal, request, outcome) = (String::new(), String::new(), Outcome::Done);
    let item = WindowItem { order, principal, operation: 0, id: request, digest: [0; 32], outcome };
    draft.put(
        Table::Retry,
        key::forwarded(&id.nonce),
        WindowRow { items: vec![item], ..WindowRow::default() }.to_value(),
    );
}
