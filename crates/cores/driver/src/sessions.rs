//! The state of the journal streams between this replica and one peer, on the current link.

use std::collections::{BTreeMap, VecDeque};

use dace::{Entry, Hello};
use types::Epoch;
use types::journal::RecordHeader;
use types::limits::BATCH_RECORDS_MAX;

use crate::frame::Seal;
use crate::replay::Replay;

/// Deferred offers kept per peer, each for another epoch.
const OFFERS_MAX: usize = 8;

/// The streams to and from one peer.
#[derive(Default)]
pub(crate) struct Sessions {
    pub(crate) by_epoch: BTreeMap<Epoch, Session>,
    /// Offers that wait until this replica has started, or has heard of their epoch.
    pub(crate) deferred: BTreeMap<Epoch, Offer>,
}

/// Both directions in one epoch.
#[derive(Default)]
pub(crate) struct Session {
    pub(crate) outgoing: Outgoing,
    /// The session in which the peer's journal is read.
    pub(crate) incoming: Option<u64>,
    pub(crate) unsealed: Unsealed,
    /// Present while the peer replays trimmed records in that session.
    pub(crate) replay: Option<Replay>,
    /// The bytes of all replayed records of that session. A reader can fall behind several times.
    pub(crate) replayed_len: u64,
    /// The peer has trimmed records that are missing here, so its journal is of no use until a snapshot is installed.
    pub(crate) is_trimmed: bool,
    /// The core has rejected what comes next in the peer's journal, and will reject it in the next session too.
    pub(crate) is_unreadable: bool,
}

/// The stream of this replica's journal to the peer.
#[derive(Clone, Copy, Default)]
pub(crate) enum Outgoing {
    #[default]
    Closed,
    Offered {
        session: u64,
        at_ns: u64,
    },
    Open {
        session: u64,
    },
}

/// A peer's offer of its journal.
#[derive(Clone, Copy)]
pub(crate) struct Offer {
    pub(crate) entry: Option<Entry>,
    pub(crate) session: u64,
    pub(crate) hello: Hello,
    /// The peer sent pieces without waiting for a response, and they were dropped.
    pub(crate) has_gap: bool,
}

impl Sessions {
    /// Whether a journal of the peer is read here.
    pub(crate) fn is_read(&self) -> bool {
        self.by_epoch.values().any(|session| session.incoming.is_some())
    }

    pub(crate) fn is_unreadable(&self) -> bool {
        self.by_epoch.values().any(|session| session.is_unreadable)
    }

    /// The epoch whose journal is read from the peer in this session.
    pub(crate) fn incoming_epoch(&self, number: u64) -> Option<Epoch> {
        self.by_epoch.iter().find(|(_, session)| session.incoming == Some(number)).map(|(epoch, _)| *epoch)
    }

    /// The stream that is offered or fed to the peer in this session.
    pub(crate) fn outgoing(&mut self, number: u64) -> Option<(Epoch, &mut Outgoing)> {
        let mut streams = self.by_epoch.iter_mut().map(|(epoch, session)| (*epoch, &mut session.outgoing));
        streams.find(|(_, outgoing)| match **outgoing {
            Outgoing::Closed => false,
            Outgoing::Offered { session, .. } | Outgoing::Open { session } => session == number,
        })
    }

    /// Keeps an offer for later, in place of an earlier one for the same epoch.
    pub(crate) fn defer(&mut self, epoch: Epoch, offer: Offer) {
        self.deferred.insert(epoch, offer);
        if self.deferred.len() > OFFERS_MAX {
            self.deferred.pop_first();
        }
    }

    /// A piece arrived in a session that is not open. Returns whether the session is one of a deferred offer.
    pub(crate) fn drop_piece(&mut self, session: u64) -> bool {
        let offer = self.deferred.values_mut().find(|offer| offer.session == session);
        offer.map(|offer| offer.has_gap = true).is_some()
    }
}

/// The headers read from a peer's journal that no seal has covered yet. With the seal they form a signed batch, which
/// lets a commit receipt show the votes of a majority.
#[derive(Default)]
pub(crate) struct Unsealed(VecDeque<RecordHeader>);

impl Unsealed {
    /// Adds the next header. After a gap, the earlier headers can complete no batch.
    pub(crate) fn push(&mut self, header: &RecordHeader) {
        let follows = self.0.back().is_none_or(|last| last.position + 1 == header.position);
        if !follows || self.0.len() >= 2 * BATCH_RECORDS_MAX {
            self.0.clear();
        }
        self.0.push_back(*header);
    }

    /// Removes and returns the headers under a seal, if all of them were read.
    pub(crate) fn take(&mut self, seal: &Seal) -> Option<Vec<RecordHeader>> {
        let first = self.0.front()?.position;
        let before = usize::try_from(seal.head.position.saturating_sub(first)).unwrap_or(usize::MAX).min(self.0.len());
        self.0.drain(..before);
        let count = usize::try_from(seal.head.count).unwrap_or(usize::MAX);
        let is_whole = self.0.front()?.position == seal.head.position && self.0.len() >= count;
        is_whole.then(|| self.0.drain(..count).collect())
    }
}
