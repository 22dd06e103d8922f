//! The reader's side of a replay, in which peers send old records that this replica has missed.
//!
//! A command runs only when its records in several journals have arrived, and stays in memory until then. So the reader
//! grants each writer a window for trimmed records, and withholds it from a journal that is ahead of the others.

use dace::Record;
use types::journal::RecordKind;
use types::{ReplicaId, Timestamp};

use crate::context::Context;
use crate::frame::{Frame, Piece};
use crate::mutant::CatchUpMutant;
use crate::peers::Peers;
use crate::sessions::Session;
use crate::tail::len_of;

/// A journal waits while its promise is this far ahead of another journal's. Promises are recorded every 200 to 400 ms.
const LEAD_NS_MAX: u64 = 1_000_000_000;
/// A journal that has delivered this much without a new cut lacks something that no replay will bring, probably the
/// commands of a member that is down. The limits are about ten seconds of writes, and a number of windows.
const FRUITLESS_PROMISES_MAX: u32 = 50;
const FRUITLESS_WINDOWS_MAX: u64 = 64;
/// What a record about a command counts at least, since the command's votes and timers take memory too.
const RECORD_LEN_MIN: usize = 4096;
/// A piece that is this much later than the quickest one has waited in a queue.
const QUEUED_NS: i128 = 300_000_000;

/// The replay of one journal.
pub(crate) struct Replay {
    /// The bytes of replayed records that have arrived in the session, and how many the writer may send in all.
    received_len: u64,
    granted_len: u64,
    /// The writer has sent a heartbeat without records, so the last grant may have been lost.
    is_writer_waiting: bool,
    promise: Timestamp,
    uncut: Uncut,
    /// Until when it counts as advancing, because it has made progress or has waited for a journal that did.
    advances_until_ns: u64,
    /// The least difference between the local monotonic clock and the writer's clock in a heartbeat.
    delay_ns_min: i128,
    /// The writer has reached the end of its journal, but its pieces still arrive late.
    is_draining: bool,
}

/// What a journal has delivered since the last cut.
#[derive(Default)]
struct Uncut {
    len: u64,
    /// The promises that followed a record about a command, and whether the next one does.
    promises: u32,
    has_commands: bool,
}

/// All replays.
#[derive(Default)]
pub(crate) struct Replays {
    /// Whether some replay makes progress, as of the last turn.
    pub(crate) is_advancing: bool,
    cut: Timestamp,
}

/// What the state transfer of this replica is doing.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Transfer {
    Unneeded,
    Wanted,
    Running,
}

impl Replays {
    /// Notes a piece of an open session.
    pub(crate) fn handle_piece<W, R>(context: &Context<W, R>, session: &mut Session, piece: &Piece) {
        let (now_ns, window_len) = (context.now.mono_ns, context.timers.replay_window_len);
        let delay_ns = piece.beat.map(|beat| i128::from(now_ns) - i128::from(beat.reading.0));
        if !piece.is_replayed {
            // The pieces that the writer sent after the replay have queued behind it, for seconds on a narrow link.
            session
                .replay
                .take_if(|replay| delay_ns.is_some_and(|delay_ns| delay_ns < replay.delay_ns_min + QUEUED_NS));
            session.replay.iter_mut().for_each(|replay| replay.is_draining = true);
            return;
        }
        let replay = session.replay.get_or_insert(Replay {
            received_len: 0,
            granted_len: 0,
            is_writer_waiting: false,
            promise: Timestamp::ZERO,
            uncut: Uncut::default(),
            advances_until_ns: 0,
            delay_ns_min: i128::from(u64::MAX),
            is_draining: false,
        });
        replay.delay_ns_min = delay_ns.into_iter().fold(replay.delay_ns_min, i128::min);
        replay.is_draining = false;
        session.replayed_len += piece.records.iter().map(len_of).sum::<usize>() as u64;
        replay.received_len = session.replayed_len;
        piece.records.iter().for_each(|record| replay.uncut.add(record));
        replay.promise = replay.promise.max(piece.beat.map_or(Timestamp::ZERO, |beat| beat.promise));
        replay.is_writer_waiting = piece.records.is_empty();
        if !piece.records.is_empty() && !replay.uncut.is_fruitless(window_len) {
            replay.advances_until_ns = now_ns + context.timers.replay_stall_ns;
        }
    }

    /// Grants windows to the journals that should continue. `cut` is the newest local cut.
    pub(crate) fn advance<W, R>(
        &mut self,
        context: &mut Context<W, R>,
        peers: &mut Peers,
        cut: Timestamp,
        transfer: Transfer,
    ) {
        let (now_ns, timers) = (context.now.mono_ns, context.timers);
        let has_cut = core::mem::replace(&mut self.cut, cut) != cut;
        for (.., replay) in replays(peers).filter(|(.., replay)| replay.is_draining && has_cut) {
            replay.advances_until_ns = now_ns + timers.replay_stall_ns;
        }
        let advancing = replays(peers).filter(|(.., replay)| now_ns < replay.advances_until_ns);
        let slowest = advancing.map(|(.., replay)| replay.promise.max(cut)).min();
        self.is_advancing = slowest.is_some();
        context.consensus.set_replaying(self.is_advancing && !context.mutates(CatchUpMutant::RecoversDuringReplay));
        let mut grants = Vec::new();
        for (writer, session, replay) in replays(peers).filter(|(.., replay)| !replay.is_draining) {
            if has_cut || replay.promise <= cut {
                replay.uncut = Uncut::default();
            }
            let is_ahead = slowest.is_some_and(|slowest| replay.promise > slowest.plus_ns(LEAD_NS_MAX));
            if is_ahead {
                replay.advances_until_ns = now_ns + timers.replay_stall_ns;
            }
            // With neither a replay nor a transfer to wait for, only later records can help.
            let is_stuck = replay.uncut.is_fruitless(timers.replay_window_len)
                && (self.is_advancing || transfer == Transfer::Wanted);
            let waits = is_ahead || is_stuck || transfer == Transfer::Running;
            let len = replay.received_len + timers.replay_window_len;
            let is_due = replay.is_writer_waiting || len >= replay.granted_len + timers.replay_window_len / 8;
            if is_due && (!waits || context.mutates(CatchUpMutant::ReplaysUnpaced)) {
                (replay.granted_len, replay.is_writer_waiting) = (len, false);
                grants.push((writer, Frame::Grant { session, len }));
            }
        }
        grants.into_iter().for_each(|(writer, grant)| peers.send(context, writer, grant));
    }

    /// A state transfer has ended. The journals of earlier epochs continue, because the state at the beginning of the
    /// newest one may not exist before this replica has voted on their later records.
    pub(crate) fn resume_earlier_epochs<W, R>(context: &Context<W, R>, peers: &mut Peers) {
        let earlier =
            peers.by_id.values_mut().flat_map(|peer| peer.sessions.by_epoch.range_mut(..context.membership.epoch));
        earlier.filter_map(|(_, open)| open.replay.as_mut()).for_each(|replay| replay.uncut = Uncut::default());
    }

    /// A state was installed. Ends the replays, so that the next sessions skip the records that the state covers.
    pub(crate) fn restart<W, R>(context: &mut Context<W, R>, peers: &mut Peers) {
        let ended: Vec<_> = replays(peers).map(|(writer, session, _)| (writer, session)).collect();
        for (writer, session) in ended {
            let sessions = peers.get(context, writer).sessions.by_epoch.values_mut();
            sessions.filter(|open| open.incoming == Some(session)).for_each(|open| open.incoming = None);
            peers.send(context, writer, Frame::Stop { session });
        }
    }
}

impl Uncut {
    fn add(&mut self, record: &Record) {
        match record.header.kind {
            RecordKind::Clock => self.promises += u32::from(core::mem::take(&mut self.has_commands)),
            RecordKind::LeaseRequest | RecordKind::LeaseGrant => {}
            _ => (self.len, self.has_commands) = (self.len + record.body.len().max(RECORD_LEN_MIN) as u64, true),
        }
    }

    fn is_fruitless(&self, window_len: u64) -> bool {
        self.promises > FRUITLESS_PROMISES_MAX || self.len > FRUITLESS_WINDOWS_MAX * window_len
    }
}

/// The replays of the open sessions, each with its writer and its session.
fn replays(peers: &mut Peers) -> impl Iterator<Item = (ReplicaId, u64, &mut Replay)> {
    peers.by_id.iter_mut().flat_map(|(writer, peer)| {
        peer.sessions.by_epoch.values_mut().filter_map(|open| Some((*writer, open.incoming?, open.replay.as_mut()?)))
    })
}
