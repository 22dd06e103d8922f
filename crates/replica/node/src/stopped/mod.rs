//! What the crate `recovery` may use to read the data directory of a stopped node, or to fill a new one.
//!
//! These items bypass consensus, so their caller must hold the directory's lock, which [`DataFolder`] takes.

mod chunks;
mod unfinished;

// The layout of the data directory.
pub use crate::host::disks::prepare as prepare_disks;
pub use crate::host::epochs::{EpochFolders, FIRST};
pub use crate::host::first_start::{CUT_OFF, ISOLATED, QUARANTINE, REJOIN, RESCUED};
pub use crate::host::folder::{
    ALLOW_ADMIN, DataFolder, EVIDENCE, HANDOVERS, MAP, RESTORED, RESTORING, RESTORING_NEW, SUSPECT, is_own_entry,
    write_durably,
};
pub use unfinished::clear_unfinished;

// The identity and the members of its group.
pub use crate::group::identity::{EPOCH, FIRST_LOGIC, GROUP, REPLICA, alone, cluster_id, faults_of, genesis};
pub use crate::group::ledger::handovers::{files as handover_files, holds as handover_holds};
pub use crate::group::state::stored_membership;

// Opening the journals, the state and the ledger, with the code that a starting node runs.
pub use crate::group::runtime::damage::{rebuild_ledger, rebuild_ledger_in};
pub use crate::group::runtime::recover::{Places, Recovered, Stored, kept_command, open_stored, recover};
pub use crate::group::runtime::start::open_disk;
pub use crate::replica::stagger::Stagger;

// Executing the commands that admit a restored or rescued node.
pub use crate::replica::command::submission;
pub use crate::replica::executor::Executor;
pub use crate::replica::overlay::{Layered, Overlay};
pub use crate::replica::seal::Sealer;

// Reading what is stored.
pub use crate::blobs::fetch::Whereabouts;
pub use crate::replica::archive::{ArchiveReader, CurrentState, ReadChunk, tile_roots};
pub use crate::replica::check::check_ledger;
pub use crate::replica::log::Files;
pub use crate::replica::rows::decode as decode_ledger_row;
pub use crate::replica::usage::keys::decode as decode_needed_key_row;
pub use crate::replica::usage::stored::decode as decode_usage_row;
pub use chunks::ChunkReader;
pub use placement::layout::stored_len;
