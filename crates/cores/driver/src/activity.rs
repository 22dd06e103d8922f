//! How much the members of a group are waiting for each other (`docs/internals/consensus.md`, "Heartbeats").
//!
//! A group is *hurried* while somebody waits for its ledger, and *quiet* while nothing happens in it. Neither changes a
//! rule of the protocol, only when records, promises and ledger heads are sent.

use types::versions::LOGIC_WITH_HURRY;

use crate::context::Context;
use crate::effect::Effect;
use crate::frame::Frame;
use crate::peers::Peers;

/// A request to hurry lasts this many quiet intervals, and is repeated after one.
const HURRY_INTERVALS: u64 = 4;

pub(crate) struct Activity {
    /// When a record, a read or a change of links was last seen.
    active_ns: u64,
    /// Until when a local quorum read may be waiting for any record.
    reads_until_ns: u64,
    hurried_until_ns: u64,
    /// When the peers are next asked to hurry.
    hurry_due_ns: u64,
    /// As last told to the runtime.
    pub(crate) is_hurried: bool,
    /// As of the last turn.
    pub(crate) is_quiet: bool,
    /// Timers up to this time may have been put off, because the group was quiet.
    pub(crate) quiet_until_ns: u64,
}

impl Activity {
    pub(crate) fn new(now_ns: u64) -> Self {
        Self {
            active_ns: now_ns,
            reads_until_ns: 0,
            hurried_until_ns: 0,
            hurry_due_ns: 0,
            is_hurried: true,
            is_quiet: false,
            quiet_until_ns: 0,
        }
    }

    /// Something happened that may be followed by more.
    pub(crate) fn note(&mut self, now_ns: u64) {
        (self.active_ns, self.is_quiet) = (now_ns, false);
    }

    /// Notes a frame, unless an idle group sends such frames too.
    pub(crate) fn handle_frame<W, R>(&mut self, context: &Context<W, R>, frame: &Frame) {
        match frame {
            Frame::Hurry => self.hurry(context),
            Frame::Piece(piece) if piece.records.is_empty() => {}
            Frame::Notice(..)
            | Frame::RoundTrips(_)
            | Frame::ClockProbe { .. }
            | Frame::ClockReply(_)
            | Frame::Probe(_) => {}
            _ => self.note(context.now.mono_ns),
        }
    }

    /// This replica has asked the members for a quorum read.
    pub(crate) fn handle_ask<W, R>(&mut self, context: &Context<W, R>) {
        self.note(context.now.mono_ns);
        self.reads_until_ns = context.now.mono_ns + context.timers.suspect_max_ns;
    }

    pub(crate) fn is_reading(&self, now_ns: u64) -> bool {
        now_ns < self.reads_until_ns
    }

    /// Somebody waits here for the ledger, which takes the promises and signatures of a majority.
    pub(crate) fn handle_ledger_awaited<W, R>(&mut self, context: &mut Context<W, R>, peers: &Peers) {
        self.hurry(context);
        let interval_ns = context.timers.heartbeat_quiet_ns();
        if can_rest(context) && context.is_due(&mut self.hurry_due_ns, interval_ns) {
            for member in context.membership.members.clone() {
                peers.send(context, member, Frame::Hurry);
            }
        }
    }

    /// Begins a turn, and tells the runtime if a hurry has begun or ended.
    pub(crate) fn update<W, R>(&mut self, context: &mut Context<W, R>, is_quiet: bool) {
        let now_ns = context.now.mono_ns;
        self.is_quiet = is_quiet;
        if is_quiet {
            self.quiet_until_ns = now_ns + context.timers.heartbeat_quiet_ns();
        }
        let is_hurried = !can_rest(context) || now_ns < self.hurried_until_ns;
        if core::mem::replace(&mut self.is_hurried, is_hurried) != is_hurried {
            context.emit(Effect::Hurry(is_hurried));
        }
    }

    /// Whether nothing has happened for long enough to become quiet.
    pub(crate) fn is_silent<W, R>(&self, context: &Context<W, R>) -> bool {
        can_rest(context) && context.now.mono_ns >= self.active_ns + context.timers.suspect_unread_ns
    }

    fn hurry<W, R>(&mut self, context: &Context<W, R>) {
        self.hurried_until_ns = context.now.mono_ns + HURRY_INTERVALS * context.timers.heartbeat_quiet_ns();
    }
}

/// Whether there are other members, and all of them know what a quiet or unhurried peer does.
fn can_rest<W, R>(context: &Context<W, R>) -> bool {
    let membership = &context.membership;
    let is_steady = context.is_started && !context.consensus.is_changing();
    membership.logic >= LOGIC_WITH_HURRY && membership.members.len() > 1 && context.is_member() && is_steady
}
