//! Rules that a simulation can take out, to see that its checks notice (`docs/internals/simulation.md`). Without the
//! feature `mutants` every rule holds and this costs nothing.
//!
//! Each mutant names the section of `docs/internals/consensus.md` whose rule it breaks.

macro_rules! mutants {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A rule taken out.
        #[derive(Clone, Copy, PartialEq, Eq, Debug)]
        pub enum Mutant {
            $($(#[$doc])* $name,)*
        }

        impl Mutant {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$name,)*];

            /// The name on a command line.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

mutants! {
    /// Journals: a reader acts on a `Propose` above its writer's durable position.
    UndurablePropose = "undurable_propose",
    /// Journals: acks are counted before they are durable.
    UndurableAck = "undurable_ack",
    /// Journals: reports are counted before they are durable.
    UndurableReport = "undurable_report",
    /// Journals: `Accepted` is counted before it is durable.
    UndurableAccepted = "undurable_accepted",
    /// Journals: raises count before they are durable.
    UndurableRaise = "undurable_raise",
    /// Journals: a promise does not count the undurable attaches before it as blocking.
    PromiseIgnoresTail = "promise_ignores_tail",
    /// Rollback check: a shorter journal than what was counted durable is taken for a restart.
    RolledBackAccepted = "rolled_back_accepted",
    /// Rollback check: a replica that restarts speaks before anybody has vouched for its journal.
    StartsUnvouched = "starts_unvouched",
    /// Deciding: the fast quorum is one too small.
    SmallFastQuorum = "small_fast_quorum",
    /// Attaching: attaches at the floor, not above it.
    AttachAtFloor = "attach_at_floor",
    /// Deciding: the fast path is taken without `f` equal proposals.
    UnequalFastPath = "unequal_fast_path",
    /// Deciding: any replica decides on acks that it overhears.
    OverheardAcks = "overheard_acks",
    /// Deciding: the coordinator decides on acks after joining a higher ballot.
    DecidesAfterJoining = "decides_after_joining",
    /// Deciding: a ballot-0 `Commit` shows before it is durable.
    UndurableCommit = "undurable_commit",
    /// Deciding: the value of the n-f slow path shows before its `Accept` is durable.
    UndurableAccept = "undurable_accept",
    /// Echo commit: equal acks of a bare majority decide without echoes.
    EqualAcksForEchoes = "equal_acks_for_echoes",
    /// Echo commit: one echo too few decides.
    TooFewEchoes = "too_few_echoes",
    /// Echo commit: a member echoes after it has joined a higher ballot.
    EchoAfterJoining = "echo_after_joining",
    /// Echo commit: recovery applies rule 4.
    EchoKeepsRule4 = "echo_keeps_rule4",
    /// Echo commit: no ceiling covers the floor that an echo promises.
    EchoAboveCeiling = "echo_above_ceiling",
    /// Attaching: acks ballot 0 after having joined another one.
    AckAfterReport = "ack_after_report",
    /// Executing: stability of one journal too few.
    SmallMajority = "small_majority",
    /// Executing: executes without waiting for what is attached below.
    ExecutesOverAttached = "executes_over_attached",
    /// Executing: a client is answered when its command is decided, not when it is executed.
    AnswersBeforeExecution = "answers_before_execution",
    /// Recovery: recovery from one report too few.
    SmallRecovery = "small_recovery",
    /// Recovery: an accept quorum of `f`.
    SmallAcceptQuorum = "small_accept_quorum",
    /// Recovery, rule 1: the coordinator reports "attached" after it decided.
    ReportsAttachedAfterCommit = "reports_attached_after_commit",
    /// Recovery, rule 2: accepted values are not reported.
    ReportHidesAccepted = "report_hides_accepted",
    /// Recovery, rule 2: takes the value of the lowest ballot.
    LowestBallot = "lowest_ballot",
    /// Recovery, rule 3: taken out.
    NoRule3 = "no_rule3",
    /// Recovery, rule 3: without its half about the coordinator.
    NoRule3Coordinator = "no_rule3_coordinator",
    /// Recovery, rule 3: without its half about reports.
    NoRule3Report = "no_rule3_report",
    /// Recovery, rule 4: the maximum over all reports, not those of `Q`.
    Rule4OverAll = "rule4_over_all",
    /// Recovery: only who has attached a command may recover it.
    RecoversOnlyAttached = "recovers_only_attached",
    /// Journals: an unknown command is never fetched.
    NoFetch = "no_fetch",
    /// Read leases: a lease of too few grants.
    SmallLease = "small_lease",
    /// Read leases: the grantor's rule does not bind acks.
    NoGrantorAck = "no_grantor_ack",
    /// Read leases: the grantor's rule does not bind `Accepted`.
    NoGrantorAccept = "no_grantor_accept",
    /// Read leases: a grant counts before its holder has attached what its grantor had.
    NoActivation = "no_activation",
    /// Read leases: a leased read does not wait for pending writes.
    LeasedReadNoWait = "leased_read_no_wait",
    /// Read leases: a grant counts from when it was read, not from when it was asked for.
    LeaseFromReceipt = "lease_from_receipt",
    /// Read leases: clocks are taken to run at the same rate.
    DriftIgnored = "drift_ignored",
    /// Read leases: a restart forgets the grants given.
    GrantsForgotten = "grants_forgotten",
    /// Read leases: the grants of an earlier life bind acks alone, neither proposals nor `Accepted`.
    RestartBindsAcksOnly = "restart_binds_acks_only",
    /// Read leases: a grant to an earlier incarnation counts.
    GrantOfAnyIncarnation = "grant_of_any_incarnation",
    /// Read leases: a fast quorum leaves out those to whom an own grant runs.
    QuorumIgnoresGrants = "quorum_ignores_grants",
    /// Read leases: grants to a holder on whose account something is held back.
    RenewsWhileHeldUp = "renews_while_held_up",
    /// Read leases: a renewal is granted although no grant of its set runs.
    RenewsUnknownSet = "renews_unknown_set",
    /// Read leases: a renewal extends any grant of its holder, whatever set it names.
    RenewsAnySet = "renews_any_set",
    /// Read leases: a grant in the short form is longer than the one that a restart finds.
    RenewalHidesLongerTerm = "renewal_hides_longer_term",
    /// Read leases: a release also ends a grant from before the grantor's restart.
    ReleasesRestoredGrant = "releases_restored_grant",
    /// Read leases: a holder that requests a released lease again counts on the old grants.
    CountsReleasedGrants = "counts_released_grants",
    /// Read leases: a release ends all grants of its holder.
    ReleasesEveryGrant = "releases_every_grant",
    /// Quorum reads: a quorum read of too few replies.
    SmallReadQuorum = "small_read_quorum",
    /// Quorum reads: a quorum read waits for a fixed set of replies.
    FixedReadQuorum = "fixed_read_quorum",
    /// Quorum reads: replies name no executed watermark.
    ReadWithoutWatermark = "read_without_watermark",
    /// Quorum reads: a read of several slots takes any instant.
    TornListing = "torn_listing",
    /// Listings: a reply leaves out the writes in the range that are executed and not cut yet.
    ListingOmitsExecuted = "listing_omits_executed",
    /// Clocks: a restart does not begin above the clock ceiling.
    RestartBelowCeiling = "restart_below_ceiling",
    /// Trimming and snapshots: trimming forgets the ballots joined (an id below the watermark is voted on again).
    VotesBelowWatermark = "votes_below_watermark",
    /// Trimming and snapshots: a snapshot drops the commands that this replica attached.
    SnapshotDropsAttached = "snapshot_drops_attached",
    /// Cuts: a cut does not wait for what is attached below it.
    EarlyCut = "early_cut",
    /// Reconfiguration: commands of the old epoch are executed behind the Reconfig.
    NothingVoid = "nothing_void",
    /// Reconfiguration: the attaches of void commands hold up the next epoch.
    VoidBlocks = "void_blocks",
    /// Reconfiguration: who has attached a Reconfig votes on nothing else of the epoch.
    SealedRefuses = "sealed_refuses",
    /// Reconfiguration: two Reconfigs that are decided make two epochs of one number.
    EntersOnDecided = "enters_on_decided",
    /// Reconfiguration: a member of the next epoch begins without floors at the Reconfig.
    EnterWithoutFloors = "enter_without_floors",
    /// Reconfiguration: commands are executed before the state at the Reconfig is there.
    ExecutesBeforeState = "executes_before_state",
    /// Reconfiguration: leased reads after a Reconfig was attached.
    LeasedReadAfterSeal = "leased_read_after_seal",
    /// Reconfiguration: a lease is good after its epoch has ended.
    LeaseOutlivesEpoch = "lease_outlives_epoch",
    /// Reconfiguration: a Reconfig is not a write of every key.
    ReconfigInNoZone = "reconfig_in_no_zone",
    /// Reconfiguration: an old member stops when it has executed the Reconfig.
    StopsOnExecution = "stops_on_execution",
    /// Reconfiguration: an old member stops when enough of the new ones have entered.
    StopsOnEnter = "stops_on_enter",
    /// Reconfiguration: `Have` is said before the state is durable.
    HaveNotDurable = "have_not_durable",
    /// Reconfiguration: no cut is forced at the Reconfig.
    CutNotForced = "cut_not_forced",
    /// Bodies in flight: a coordinator proposes before its own copy is durable.
    ProposesWithoutBody = "proposes_without_body",
    /// Bodies in flight: a replica that lacks the body acks within the deadline.
    AcksWithoutBody = "acks_without_body",
    /// Bodies in flight: a replica that lacks the body attaches within the deadline in a recovery.
    ReportsWithoutBody = "reports_without_body",
    /// A bucket command takes one slot only.
    StarInOneSlot = "star_in_one_slot",
}

impl Mutant {
    /// Those that take out a rule of leases: nothing shows where nobody wants one.
    pub const OF_LEASES: &'static [Self] = &[
        Self::SmallLease,
        Self::NoGrantorAck,
        Self::NoGrantorAccept,
        Self::NoActivation,
        Self::LeasedReadNoWait,
        Self::LeaseFromReceipt,
        Self::DriftIgnored,
        Self::GrantsForgotten,
        Self::RestartBindsAcksOnly,
        Self::GrantOfAnyIncarnation,
        Self::QuorumIgnoresGrants,
        Self::RenewsWhileHeldUp,
        Self::RenewsUnknownSet,
        Self::RenewsAnySet,
        Self::RenewalHidesLongerTerm,
        Self::ReleasesRestoredGrant,
        Self::CountsReleasedGrants,
        Self::ReleasesEveryGrant,
    ];

    /// Those that take out a rule of reconfiguration: nothing shows where the epoch does not change.
    pub const OF_RECONFIG: &'static [Self] = &[
        Self::NothingVoid,
        Self::VoidBlocks,
        Self::SealedRefuses,
        Self::EntersOnDecided,
        Self::EnterWithoutFloors,
        Self::ExecutesBeforeState,
        Self::LeasedReadAfterSeal,
        Self::LeaseOutlivesEpoch,
        Self::ReconfigInNoZone,
        Self::StopsOnExecution,
        Self::StopsOnEnter,
        Self::HaveNotDurable,
        Self::CutNotForced,
    ];
}

impl core::fmt::Display for Mutant {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(self.name())
    }
}

impl core::str::FromStr for Mutant {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let found = Self::ALL.iter().find(|mutant| mutant.name() == text);
        found.copied().ok_or_else(|| format!("no mutant is called {text}"))
    }
}
