//! Deliberate faults, one for each rule of repair. The simulation must find every one. Outside tests, none can be switched on.

/// A rule that is switched off.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Mutant {
    /// A piece whose holder did not respond counts as absent.
    TakesUnknownForAbsent,
    /// A chunk is called lost although a holder was not listed.
    IgnoresUnlisted,
    /// A chunk is called lost without a search for pieces that another pass has written.
    SkipsSearch,
    /// A search counts although a holder did not respond.
    TrustsPartialSearch,
    /// A piece whose write has failed counts as good.
    TrustsFailedWrite,
    /// A failed write is tried again and again.
    RepeatsFailedWrite,
    /// A damaged piece that could not be replaced is trusted by the next pass.
    ForgetsDamage,
    /// Copies need not span regions.
    IgnoresRegions,
    /// Surplus is removed from a chunk that is not complete.
    ShedsEarly,
    /// Replaced pieces are deleted although the wanted ones could not be read.
    SkipsReadBack,
    /// Replaced pieces are deleted although the rules or the members are new.
    SkipsGrace,
    /// Replaced pieces are deleted although the body has a new reference.
    IgnoresNewReference,
    /// A change of members relies on pieces in vaults that a pass with earlier rules may still delete.
    TrustsUnsettledVaults,
    /// A copy that is being removed is confirmed to others.
    ConfirmsMarkedCopy,
    /// A holder removes its copy although the body has got a reference since the keepers were asked.
    TrustsOldConfirmations,
    /// A fenced holder removes and confirms.
    IgnoresFence,
    /// A holder obeys a pass of another epoch.
    ObeysOldEpoch,
    /// A holder obeys a pass with other rules.
    ObeysOldRules,
    /// A holder obeys an order after its deadline.
    ObeysLateOrder,
    /// A record stays valid although a member has lost files.
    IgnoresTokens,
    /// A record stays valid although the members or the rules have changed.
    IgnoresBasis,
    /// A record with unfinished work is not measured again.
    ForgetsUnsettled,
}

#[cfg(test)]
impl Mutant {
    pub(crate) const ALL: [Self; 22] = [
        Self::TakesUnknownForAbsent,
        Self::IgnoresUnlisted,
        Self::SkipsSearch,
        Self::TrustsPartialSearch,
        Self::TrustsFailedWrite,
        Self::RepeatsFailedWrite,
        Self::ForgetsDamage,
        Self::IgnoresRegions,
        Self::ShedsEarly,
        Self::SkipsReadBack,
        Self::SkipsGrace,
        Self::IgnoresNewReference,
        Self::TrustsUnsettledVaults,
        Self::ConfirmsMarkedCopy,
        Self::TrustsOldConfirmations,
        Self::IgnoresFence,
        Self::ObeysOldEpoch,
        Self::ObeysOldRules,
        Self::ObeysLateOrder,
        Self::IgnoresTokens,
        Self::IgnoresBasis,
        Self::ForgetsUnsettled,
    ];
}

#[cfg(test)]
thread_local! {
    pub(crate) static ACTIVE: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub(crate) fn is_on(mutant: Mutant) -> bool {
    ACTIVE.get() == Some(mutant)
}

#[cfg(not(test))]
#[inline(always)]
pub(crate) fn is_on(_: Mutant) -> bool {
    false
}
