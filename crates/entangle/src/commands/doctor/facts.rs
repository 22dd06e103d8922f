//! What `doctor` has learned. A failed lookup is kept as an `Err` with its reason.

use api::backups::Backups;
use api::health::{BackupKey, ClusterHealth, RegionLoss};
use api::host::Host;
use api::mesh::Mesh;
use api::seal::Seal;
use api::status::{Clock, GroupSpace, Witness};
use client::Endpoint;

use crate::commands::kit::KitState;
use crate::commands::serve::quoted;
use crate::settings::cluster_file::ClusterFile;

pub(super) struct Facts {
    pub(super) now_ms: u64,
    pub(super) endpoint: Endpoint,
    /// When the endpoint's certificate expires, which may be that of a proxy; `None` without HTTPS.
    pub(super) endpoint_expires_s: Option<Result<u64, String>>,
    pub(super) health: Option<ClusterHealth>,
    pub(super) regions: Vec<RegionLoss>,
    pub(super) spaces: Vec<GroupSpace>,
    /// All groups, or the one in `--group`.
    pub(super) groups: Vec<Group>,
    pub(super) backup_key: Result<BackupKey, String>,
    /// The schedule, with the recorded runs and drills.
    pub(super) backups: Result<Box<Backups>, String>,
    /// `None` if `backups` is an error.
    pub(super) kit: Option<KitState>,
    /// The warning about a kit on the member that runs this command.
    pub(super) kit_on_host: Option<String>,
    /// The cluster file of the member that runs this command.
    pub(super) file: Option<ClusterFile>,
}

pub(super) struct Group {
    pub(super) id: u32,
    /// `None` in a cluster of one group.
    pub(super) name: Option<String>,
    pub(super) listing: Result<Listing, String>,
}

pub(super) struct Listing {
    /// How many members may fail.
    pub(super) faults: u32,
    /// The member that holds the maintenance permit.
    pub(super) maintenance: Option<u32>,
    pub(super) members: Vec<Member>,
    /// The numbers and names of the nodes that have joined and were never added.
    pub(super) candidates: Vec<(u32, String)>,
}

pub(super) struct Member {
    pub(super) replica: u32,
    pub(super) name: String,
    /// Its recorded region and mesh address; `None` for a node outside a cluster.
    pub(super) record: Option<Record>,
    pub(super) is_arbiter: bool,
    pub(super) status: Result<MemberStatus, String>,
}

pub(super) struct Record {
    pub(super) region: String,
    /// Empty if the member only dials others.
    pub(super) address: String,
}

/// What a member says of itself. An `Option` is `None` if its release does not report that.
pub(super) struct MemberStatus {
    /// This machine's clock before the request and after the response.
    pub(super) asked_ms: (u64, u64),
    pub(super) host: Option<Host>,
    pub(super) clock: Option<Clock>,
    /// Also `None` for a node outside a cluster.
    pub(super) mesh: Option<Mesh>,
    pub(super) may_hold_leases: Option<bool>,
    pub(super) is_below_reserve: bool,
    pub(super) is_quarantined: bool,
    pub(super) witnesses: Vec<Witness>,
    pub(super) seal: Result<Seal, String>,
}

/// A member, with its group.
#[derive(Clone, Copy)]
pub(super) struct Placed<'a> {
    pub(super) group: &'a Group,
    pub(super) listing: &'a Listing,
    pub(super) member: &'a Member,
}

impl Facts {
    /// The members of the groups that could be listed.
    pub(super) fn members(&self) -> impl Iterator<Item = Placed<'_>> {
        let listed = self.groups.iter().filter_map(|group| Some((group, group.listing.as_ref().ok()?)));
        listed.flat_map(|(group, listing)| listing.members.iter().map(move |member| Placed { group, listing, member }))
    }
}

impl Group {
    /// How a finding names the group; `None` if it is the whole cluster.
    pub(super) fn label(&self) -> Option<String> {
        self.name.as_ref().map(|name| format!("group {name}"))
    }

    /// How a finding names one of its nodes. Each group may have a node of this name.
    pub(super) fn label_of(&self, node: &str) -> String {
        self.label().map_or_else(|| node.to_owned(), |group| format!("{node} ({group})"))
    }

    /// A command of Entangle for this group. Names in `words` must be quoted.
    pub(super) fn command(&self, words: &str) -> String {
        let group = self.name.as_deref().map(|name| format!(" --group {}", quoted(name)));
        format!("entangle {words}{}", group.unwrap_or_default())
    }
}

impl Placed<'_> {
    pub(super) fn label(self) -> Option<String> {
        Some(self.group.label_of(&self.member.name))
    }

    /// A command of Entangle that ends with this member's name.
    pub(super) fn command(self, words: &str) -> String {
        self.group.command(&format!("{words} {}", quoted(&self.member.name)))
    }

    /// The first step of a restart. A group that tolerates no failure grants no permit.
    pub(super) fn restart(self) -> String {
        if self.listing.faults == 0 {
            return "systemctl restart entangle".to_owned();
        }
        self.command("cluster maintenance begin")
    }
}
