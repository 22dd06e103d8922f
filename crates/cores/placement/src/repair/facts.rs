//! What a repair is given: the holders as one listing has found them, the goal of a body, and the options of a pass.

use std::collections::BTreeSet;
use std::sync::Arc;

use types::ReplicaId;
use types::object::PlacementId;

use crate::balance::Balance;
use crate::layout::Layout;
use crate::piece::{Piece, Pieces};
use crate::sites::Sites;
use crate::survival::survived;

/// The arguments of [`Repair::step`](super::Repair::step).
#[derive(Clone, Copy)]
pub struct Facts<'a> {
    /// The holders.
    pub view: &'a View,
    /// Where the chunk belongs.
    pub goal: &'a Goal,
    /// What the pass may do.
    pub options: &'a Options,
}

/// The members and vaults at the time of a listing.
#[derive(Clone, Debug)]
pub struct View {
    /// The members that should hold the chunks. Before a change of members, those of the next epoch.
    pub sites: Sites,
    /// The members of the present epoch.
    pub present: Sites,
    /// The members whose files are known.
    pub listed: BTreeSet<ReplicaId>,
    /// The full members that were not listed, but have been away so briefly that their pieces are expected back.
    pub awaited: Vec<ReplicaId>,
    /// The external vaults.
    pub vaults: Vec<VaultView>,
    /// How full the members are.
    pub balance: Balance,
    /// Whether every member, disk and vault was listed.
    pub is_complete: bool,
    /// Whether the members and their regions have been the same for the grace period.
    pub is_roster_settled: bool,
    /// Whether the placement rules have been the same for the grace period.
    pub are_rules_settled: bool,
    /// The working disks of a single member.
    pub disks: usize,
    /// Whether the cluster is still fetching its bodies from a backup repository.
    pub is_restoring: bool,
}

/// An external vault.
#[derive(Clone, Debug)]
pub struct VaultView {
    /// Its name.
    pub name: String,
    /// Its region.
    pub region: String,
    /// Vaults at the same location fail together, as an inherited one and its successor do.
    pub location: String,
    /// Whether this cluster may write and delete there. It only reads an inherited vault.
    pub is_own: bool,
    /// Whether its pieces are known.
    pub is_listed: bool,
    /// Whether it takes writes now.
    pub is_writable: bool,
    /// Whether it has refused writes for so long that a spare vault stands in.
    pub is_given_up: bool,
}

/// Where the chunks of one body belong. Copies in different buckets share a body, which then follows the rules of all of them.
#[derive(Clone, Debug)]
pub struct Goal {
    /// The body.
    pub body: PlacementId,
    /// The full copies that the members should have, if any rule asks for some.
    pub copies: Option<usize>,
    /// The codes on the members.
    pub layouts: Vec<Arc<Layout>>,
    /// The rules that name vaults.
    pub stripes: Vec<VaultGoal>,
    /// The shards of all `layouts` and the pieces of all `stripes`.
    pub wanted: Pieces,
    /// It belongs in vaults, which a restored copy may not write before its release. Until then it stays in the repository.
    pub awaits_release: bool,
    /// Whether it was stored before the last change of members.
    pub predates_epoch: bool,
    /// Whether a reference to it is younger than the grace period.
    pub has_new_reference: bool,
}

/// What one rule wants in the vaults.
#[derive(Clone, Debug)]
pub struct VaultGoal {
    /// The assigned pieces.
    pub pieces: Vec<Piece>,
    /// The vaults that can stand in, in the order of preference.
    pub spares: Vec<u16>,
    /// The failures that the rule survives.
    pub parity: usize,
}

/// What a pass may do. Each purpose of a pass is one of these constants, or differs from one in a field.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// Whether it reads all pieces on members, and not only those of suspect chunks.
    pub reads_members: bool,
    /// The same for vaults.
    pub reads_vaults: bool,
    /// Whether it looks again before it calls a chunk lost, because another pass may have moved the chunk.
    pub searches: bool,
    /// Whether it writes missing pieces.
    pub writes: bool,
    /// Whether it removes surplus pieces, and moves copies to emptier members.
    pub removes: bool,
    /// Whether it only secures the chunks for a change of members.
    pub is_change: bool,
    /// Whether it fetches chunks from the repository of a restore.
    pub fills: bool,
    /// The vault that is about to be removed.
    pub leaving_vault: Option<u16>,
}

impl Options {
    /// Lists, and changes nothing.
    pub const ASSESS: Self = Self {
        reads_members: false,
        reads_vaults: false,
        searches: false,
        writes: false,
        removes: false,
        is_change: false,
        fills: false,
        leaving_vault: None,
    };
    /// Only writes what is missing.
    pub const COMPLETE: Self = Self { writes: true, ..Self::ASSESS };
    /// Before and after a change of members.
    pub const CHANGE: Self = Self { is_change: true, ..Self::COMPLETE };
    /// During a restore.
    pub const FILL: Self = Self { fills: true, ..Self::COMPLETE };
    /// The background scrub of the vaults.
    pub const VERIFY_VAULTS: Self = Self { reads_vaults: true, searches: true, ..Self::COMPLETE };
    /// Background repair.
    pub const REPAIR: Self = Self { searches: true, removes: true, ..Self::COMPLETE };
    /// `entangle scrub`.
    pub const SCRUB: Self = Self { reads_members: true, reads_vaults: true, ..Self::REPAIR };
}

impl Goal {
    /// A goal that no rule has been added to.
    #[must_use]
    pub fn new(body: PlacementId) -> Self {
        Self {
            body,
            copies: None,
            layouts: Vec::new(),
            stripes: Vec::new(),
            wanted: Pieces::default(),
            awaits_release: false,
            predates_epoch: false,
            has_new_reference: false,
        }
    }

    /// Adds a rule of full copies on the members.
    pub fn add_copies(&mut self, count: usize) {
        self.copies = self.copies.max(Some(count));
    }

    /// Adds a code on the members.
    pub fn add_layout(&mut self, layout: &Arc<Layout>) {
        if !self.layouts.contains(layout) {
            self.wanted.extend(layout.assign(self.body).into_iter().map(Piece::on));
            self.layouts.push(layout.clone());
        }
    }

    /// Adds a rule that names vaults.
    pub fn add_stripe(&mut self, stripe: VaultGoal) {
        if self.stripes.iter().all(|known| known.pieces != stripe.pieces) {
            self.wanted.extend(stripe.pieces.iter().copied());
            self.stripes.push(stripe);
        }
    }

    /// Whether the members store the body, as copies or as shards.
    #[must_use]
    pub fn is_on_members(&self) -> bool {
        self.copies.is_some() || !self.layouts.is_empty()
    }
}

impl View {
    /// Whether repair may replace and delete this piece.
    pub(crate) fn owns(&self, piece: Piece) -> bool {
        piece.vault().is_none_or(|vault| self.vault(vault).is_some_and(|vault| vault.is_own))
    }

    pub(crate) fn vault(&self, vault: u16) -> Option<&VaultView> {
        self.vaults.get(usize::from(vault))
    }

    /// How many of this cluster's own vaults may fail; `None` if they do not give the chunk.
    pub(super) fn survived_in_own_vaults(&self, pieces: &Pieces) -> Option<usize> {
        survived(pieces.in_vaults().filter(|(vault, _)| self.vault(*vault).is_some_and(|vault| vault.is_own)))
    }
}
