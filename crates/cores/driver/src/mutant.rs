//! The rules of catching up that a simulation removes, to show that its checks notice.

/// A removed rule.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CatchUpMutant {
    /// No trimmed record is kept for a member that is behind.
    RetainsNothing,
    /// The budget is not extended for a member that makes progress.
    NeverExtends,
    /// A reader is offered only the newest base.
    OffersNewestBase,
    /// A reader gets the bodies again that it has.
    ResendsBodies,
    /// A replayed piece carries the writer's present promise, and not the one that was recorded at its position.
    ReplaysPresentPromise,
    /// A replayed piece carries no promise.
    ReplaysNoPromise,
    /// A journal is replayed however far it is ahead of the others.
    ReplaysUnpaced,
    /// Recoveries and fetches begin during a replay.
    RecoversDuringReplay,
    /// A state transfer begins although a replay makes progress.
    FetchesDuringReplay,
    /// A base does not settle the commands that it skips.
    SkipsWithoutSettling,
    /// A base also settles the commands that follow it.
    SettlesBeyondBase,
}

impl CatchUpMutant {
    /// All of them.
    pub const ALL: [Self; 11] = [
        Self::RetainsNothing,
        Self::NeverExtends,
        Self::OffersNewestBase,
        Self::ResendsBodies,
        Self::ReplaysPresentPromise,
        Self::ReplaysNoPromise,
        Self::ReplaysUnpaced,
        Self::RecoversDuringReplay,
        Self::FetchesDuringReplay,
        Self::SkipsWithoutSettling,
        Self::SettlesBeyondBase,
    ];
}
