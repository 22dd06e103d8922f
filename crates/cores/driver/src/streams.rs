//! The protocol that streams journals between members. The writer offers its journal with `Hello`, the reader responds
//! with `Want`, and `Piece`s follow until the reader sends `Stop` or the link ends.

use dace::{Beat, HelloError, PeerBase, Record, StreamError};
use types::{Epoch, ReplicaId};

use crate::context::Context;
use crate::effect::{Effect, Observation, Stop};
use crate::frame::{Frame, Piece, Resume};
use crate::journals::Journals;
use crate::mutant::CatchUpMutant;
use crate::peers::Peers;
use crate::replay::Replays;
use crate::sessions::{Offer, Outgoing};

#[derive(Default)]
pub(crate) struct Streams {
    last_session: u64,
    /// When to offer journals next, or to repeat the rollback check.
    pub(crate) connect_due_ns: u64,
    /// Whether this replica declines the journals of its peers.
    pub(crate) is_paused: bool,
    /// The piece being read. The core gets one record at a time, so that its effects are performed in between.
    reading: Option<Reading>,
}

struct Reading {
    from: ReplicaId,
    epoch: Epoch,
    session: u64,
    base: Option<PeerBase>,
    records: std::vec::IntoIter<Record>,
    beat: Option<Beat>,
}

/// The writer's side.
impl Streams {
    /// Offers each journal to the linked members that do not receive it.
    pub(crate) fn offer<W, R>(&mut self, context: &mut Context<W, R>, peers: &mut Peers, journals: &mut Journals) {
        let now_ns = context.now.mono_ns;
        for (&epoch, journal) in &mut journals.by_epoch {
            let Some((entry, hello)) = context.consensus.hello(epoch) else { continue };
            let members =
                peers.by_id.iter_mut().filter(|(id, peer)| journal.membership.has(**id) && peer.health.has_link);
            for (&to, peer) in members {
                let timeout_ns = context.timers.hello_ns + peer.health.round_trip_ns.unwrap_or(0);
                let outgoing = &mut peer.sessions.by_epoch.entry(epoch).or_default().outgoing;
                match *outgoing {
                    Outgoing::Open { .. } => continue,
                    // A new offer voids the response to the last one. Two slow members would void each other's forever.
                    Outgoing::Offered { at_ns, .. } if now_ns < at_ns + timeout_ns => continue,
                    Outgoing::Offered { .. } | Outgoing::Closed => {}
                }
                self.last_session += 1;
                let session = self.last_session;
                let hello = Frame::Hello { epoch, entry, session, hello };
                let is_whole = context.consensus.peer_base(epoch).is_some_and(|base| base.position == 0);
                if journal.unread.remove(&to) && (is_whole || !context.resumes_journals(epoch)) {
                    // Skips a round trip. The notice goes first, since the member may not have heard of the epoch.
                    let first = vec![Frame::Notice(context.consensus.notice(), Vec::new()), hello];
                    *outgoing = Outgoing::Open { session };
                    let start = journal.start(context, 0, context.resumes_journals(epoch).then(Resume::default));
                    context.emit(Effect::StartFeed { to, epoch, session, start, first });
                } else {
                    *outgoing = Outgoing::Offered { session, at_ns: now_ns };
                    context.emit(Effect::Send(to, hello));
                }
            }
        }
    }

    pub(crate) fn handle_want<W, R>(
        context: &mut Context<W, R>,
        peers: &mut Peers,
        journals: &Journals,
        (to, session): (ReplicaId, u64),
        (after, resume): (u64, Option<Resume>),
    ) {
        if let Some((epoch, outgoing @ Outgoing::Offered { .. })) = peers.get(context, to).sessions.outgoing(session)
            && let Some(journal) = journals.by_epoch.get(&epoch)
        {
            *outgoing = Outgoing::Open { session };
            let start = journal.start(context, after, resume);
            context.emit(Effect::StartFeed { to, epoch, session, start, first: Vec::new() });
        }
    }

    pub(crate) fn handle_grant<W, R>(
        context: &mut Context<W, R>,
        peers: &mut Peers,
        (reader, session): (ReplicaId, u64),
        len: u64,
    ) {
        if let Some((epoch, Outgoing::Open { .. })) = peers.get(context, reader).sessions.outgoing(session) {
            context.emit(Effect::Grant { epoch, reader, session, len });
        }
    }

    /// The reader ended the session, or the feed failed. The journal is offered again when that is next due.
    pub(crate) fn close<W, R>(context: &mut Context<W, R>, peers: &mut Peers, to: ReplicaId, session: u64) {
        if let Some((_, outgoing)) = peers.get(context, to).sessions.outgoing(session)
            && let Outgoing::Open { session } = core::mem::take(outgoing)
        {
            context.emit(Effect::StopFeed { session });
        }
    }

    pub(crate) fn handle_refused<W, R>(
        context: &mut Context<W, R>,
        peers: &mut Peers,
        by: ReplicaId,
        session: u64,
        reason: String,
    ) {
        if peers.get(context, by).sessions.outgoing(session).is_some() {
            context.emit(Effect::Stop(Stop::Refused { by, reason }));
        }
    }
}

/// The reader's side.
impl Streams {
    pub(crate) fn handle_hello<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        peers: &mut Peers,
        (from, epoch, offer): (ReplicaId, Epoch, Offer),
        awaits_snapshot: bool,
    ) {
        let sessions = &mut peers.get(context, from).sessions;
        if !context.is_started {
            return sessions.defer(epoch, offer);
        }
        let Offer { entry, session, hello, has_gap } = offer;
        // Until the snapshot is here, the peer would send the same unusable megabytes after every offer.
        let is_useless = awaits_snapshot && sessions.by_epoch.get(&epoch).is_some_and(|known| known.is_trimmed);
        if has_gap || is_useless || self.is_paused {
            return peers.send(context, from, Frame::Stop { session });
        }
        let response = match context.consensus.handle_hello(context.now, from, epoch, entry, hello) {
            Ok(position) => {
                let accepted = sessions.by_epoch.entry(epoch).or_default();
                (accepted.incoming, accepted.is_trimmed) = (Some(session), false);
                (accepted.replay, accepted.replayed_len) = (None, 0);
                // The peer has probably just started, and can now take this replica's journal.
                self.connect_due_ns = 0;
                let core = context.consensus.core(epoch).filter(|_| context.resumes_journals(epoch));
                let resume = core.map(|core| Resume { cut: core.reached_cut(), bodies: core.bodies_held_of(from) });
                Frame::Want { session, position, resume }
            }
            // A notice of the epoch is on its way.
            Err(HelloError::Unknown(_)) if epoch > context.membership.epoch => return sessions.defer(epoch, offer),
            Err(HelloError::Unknown(_)) => Frame::Stop { session },
            Err(HelloError::Refused(reason)) => {
                context.observe(Observation::PeerRefused { peer: from, reason });
                Frame::Refused { session, reason: reason.to_string() }
            }
        };
        peers.send(context, from, response);
    }

    /// Responds to the deferred offers whose epochs are now served.
    pub(crate) fn resume_offers<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        peers: &mut Peers,
        awaits_snapshot: bool,
    ) {
        if !context.is_started {
            return;
        }
        let mut offers = Vec::new();
        for (id, peer) in peers.by_id.iter_mut().filter(|(_, peer)| !peer.sessions.deferred.is_empty()) {
            let served = peer.sessions.deferred.extract_if(.., |epoch, _| context.consensus.core(*epoch).is_some());
            offers.extend(served.map(|(epoch, offer)| (*id, epoch, offer)));
        }
        for offer in offers {
            self.handle_hello(context, peers, offer, awaits_snapshot);
        }
    }

    /// Begins to read a piece. [`Streams::read_next`] continues.
    pub(crate) fn handle_piece<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        peers: &mut Peers,
        from: ReplicaId,
        piece: Piece,
    ) {
        let session = piece.session;
        let sessions = &mut peers.get(context, from).sessions;
        let Some((&epoch, open)) = sessions.by_epoch.iter_mut().find(|(_, open)| open.incoming == Some(session)) else {
            // The urgent lane may have dropped the first `Stop`, and the writer would never offer its journal again.
            if !sessions.drop_piece(session) && piece.beat.is_some() {
                peers.send(context, from, Frame::Stop { session });
            }
            return;
        };
        if self.is_paused {
            open.incoming = None;
            return peers.send(context, from, Frame::Stop { session });
        }
        Replays::handle_piece(context, open, &piece);
        let Piece { base, records, beat, seals, .. } = piece;
        // The batches go first: the heartbeat may commit a command, and its receipt is made at once.
        records.iter().for_each(|record| open.unsealed.push(&record.header));
        for seal in seals {
            if let Some(headers) = open.unsealed.take(&seal) {
                context.emit(Effect::PeerBatch { seal, headers });
            }
        }
        assert!(self.reading.is_none(), "all effects are polled before the next frame");
        self.reading = Some(Reading { from, epoch, session, base, records: records.into_iter(), beat });
    }

    /// Gives the core the next part of the current piece. Returns false if there is none.
    pub(crate) fn read_next<W, R>(&mut self, context: &mut Context<W, R>, peers: &mut Peers) -> bool {
        let Some(reading) = &mut self.reading else { return false };
        let (now, from, epoch, session) = (context.now, reading.from, reading.epoch, reading.session);
        // A base may be taken again in every session, so it does not show that the stream advances.
        let is_base = reading.base.is_some();
        let result = if let Some(mut base) = reading.base.take() {
            if !context.resumes_journals(epoch) || context.mutates(CatchUpMutant::SkipsWithoutSettling) {
                base.counter = None;
            } else if context.mutates(CatchUpMutant::SettlesBeyondBase) {
                base.counter = Some(base.position);
            }
            context.consensus.handle_base(now, from, epoch, base)
        } else if let Some(record) = reading.records.next() {
            context.consensus.handle_record(now, from, epoch, record)
        } else if let Some(beat) = reading.beat.take() {
            context.consensus.handle_beat(now, from, epoch, beat)
        } else {
            self.reading = None;
            return false;
        };
        if let Err(error) = result {
            self.reading = None;
            Self::fail(context, peers, (from, epoch, session), error);
        } else if let Some(open) = peers.get(context, from).sessions.by_epoch.get_mut(&epoch) {
            open.is_unreadable &= is_base;
        }
        true
    }

    /// Ends a session of which the core has rejected a part.
    fn fail<W, R>(
        context: &mut Context<W, R>,
        peers: &mut Peers,
        (peer, epoch, session): (ReplicaId, Epoch, u64),
        error: StreamError,
    ) {
        if let StreamError::Forgotten(id) = error {
            return context.emit(Effect::Stop(Stop::RolledBack { peer, id }));
        }
        context.observe(Observation::StreamFailed { peer, epoch, error });
        peers.send(context, peer, Frame::Stop { session });
        let Some(failed) = peers.get(context, peer).sessions.by_epoch.get_mut(&epoch) else { return };
        (failed.incoming, failed.is_trimmed) = (None, matches!(error, StreamError::Behind(_)));
        let repeats = matches!(error, StreamError::Nonsense { .. } | StreamError::Payload { .. } | StreamError::Base);
        if !repeats || core::mem::replace(&mut failed.is_unreadable, true) {
            return;
        }
        context.observe(Observation::JournalUnreadable { peer, error });
        // Two members that contradict each other cannot tell which is wrong. Only one that is left without a quorum stops.
        let membership = &context.membership;
        let unreadable = peers.by_id.iter().filter(|(id, peer)| membership.has(**id) && peer.sessions.is_unreadable());
        if context.is_member() && unreadable.count() > membership.f as usize {
            context.emit(Effect::Stop(Stop::Isolated(error)));
        }
    }
}
