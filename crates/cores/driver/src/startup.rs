//! The rollback check. A replica that starts on an old copy of its disk would reuse journal positions and forget its
//! votes, so it stays silent until its peers confirm that none of them has read more of its journals than it has.

use dace::{Claims, Membership, Vouch, Vouched};
use types::ReplicaId;

use crate::context::Context;
use crate::effect::{Effect, Observation, Stop};
use crate::frame::Frame;
use crate::peers::Peers;

pub(crate) struct RollbackCheck {
    /// Tells the responses to this process from those to an earlier one.
    pub(crate) life: u64,
    since_ns: u64,
}

impl RollbackCheck {
    pub(crate) fn new(life: u64, now_ns: u64) -> Self {
        Self { life, since_ns: now_ns }
    }

    /// Asks every linked peer to check this replica's journals.
    pub(crate) fn ask<W, R>(&self, context: &mut Context<W, R>, peers: &Peers) {
        let claims = context.consensus.claims();
        for peer in peers.linked() {
            context.emit(Effect::Send(peer, Frame::Claims { life: self.life, claims: claims.clone() }));
        }
    }

    /// Checks the journals of a starting peer, whether or not this replica has started.
    pub(crate) fn respond<W, R>(context: &mut Context<W, R>, from: ReplicaId, life: u64, claims: &Claims) -> Frame {
        match context.consensus.handle_claims(from, claims) {
            Ok(vouch) => Frame::Vouch { life, vouch },
            Err(reason) => {
                context.observe(Observation::ClaimsRefused { peer: from, life, reason });
                Frame::Unvouched { life, reason: reason.to_string() }
            }
        }
    }

    /// Counts a confirmation. Returns a notice for the peer if it cannot confirm a journal without one.
    pub(crate) fn handle_vouch<W, R>(
        &self,
        context: &mut Context<W, R>,
        from: ReplicaId,
        life: u64,
        vouch: &Vouch,
    ) -> Option<Frame> {
        if life != self.life {
            return None;
        }
        context.consensus.handle_vouch(from, vouch);
        // A peer of release 0.4.0 or older confirms only epochs that it has entered, so it must be told of the others. It takes
        // a notice as the sign of a running replica and puts that replica into its quorums, so this is the last resort.
        let is_stuck = !context.is_started && self.has_timed_out(context);
        let is_unknown = |of: &Membership| of.epoch > vouch.over && of.has(from) && !vouch.epochs.contains(&of.epoch);
        (is_stuck && context.consensus.epochs().any(is_unknown))
            .then(|| Frame::Notice(context.consensus.notice(), Vec::new()))
    }

    pub(crate) fn handle_unvouched<W, R>(&self, context: &mut Context<W, R>, by: ReplicaId, life: u64, reason: String) {
        // After the start the journal has grown, and a late refusal compares it with the old claims.
        if life == self.life && !context.is_started {
            context.emit(Effect::Stop(Stop::Refused { by, reason }));
        }
    }

    /// Starts the core if all members have confirmed, or enough of them did and the rest timed out. Returns whether it
    /// started now.
    pub(crate) fn try_start<W, R>(&self, context: &mut Context<W, R>) -> bool {
        if context.is_started {
            return false;
        }
        let is_unanimous = match context.consensus.vouched() {
            Vouched::Fully => true,
            Vouched::Barely if self.has_timed_out(context) => false,
            Vouched::Barely | Vouched::Lacking => return false,
        };
        context.is_started = true;
        match context.consensus.handle_start(context.now) {
            Ok(()) => context.observe(Observation::Started { is_unanimous }),
            Err(error) => context.emit(Effect::Stop(Stop::Inconsistent(error))),
        }
        true
    }

    fn has_timed_out<W, R>(&self, context: &Context<W, R>) -> bool {
        context.now.mono_ns >= self.since_ns + context.timers.rollback_check_ns
    }
}
