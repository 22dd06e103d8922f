//! Replaces the state and the ledger of a member that cannot start on them with those of another member.
//!
//! The journals and the vault stay, so the member keeps its votes and its bodies. The result is what a snapshot transfer
//! leaves when the process dies right after it. The damaged files are removed only once their replacement is complete.

use std::sync::Arc;
use std::time::Duration;

use async_recursion::async_recursion as boxed;
use store::disk::MemDisk;
use store::journal::{Journal, JournalOptions};
use store::log::LogFiles;
use store::state::{FjallOptions, FjallState};
use types::Timestamp;
use types::archive::TILE_ENTRIES;

use super::Peers;
use crate::config::{GroupConfig, NodeConfig};
use crate::error::StartError;
use crate::group::runtime::recover::kept_head;
use crate::group::runtime::start::open_disk;
use crate::group::state::StateStore;
use crate::group::transfer::fetch::{Fetcher, Incoming};
use crate::host::Host;
use crate::host::epochs::{EpochFolders, FIRST};
use crate::host::folder::{DataFolder, SUSPECT};
use crate::host::keys::Keys;
use crate::net::Links;
use crate::net::spares::Spares;

const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Failed attempts between two lines in the log.
const LOG_EVERY: u32 = 60;

/// What to do after [`StartError::Damaged`]: connect [`Rebuild::peers`] to the other members, run it, and start again.
pub struct Rebuild {
    host: Arc<Host>,
    links: Arc<Links>,
    fetcher: Fetcher,
    /// The oldest cut with which the journals can be restored.
    wanted: Timestamp,
    ledger: std::path::PathBuf,
}

impl Rebuild {
    /// Locks the data directory and reads the journals. Blocks; call it inside a Tokio runtime.
    pub fn new(config: NodeConfig) -> Result<Self, StartError> {
        let group =
            config.group.clone().ok_or_else(|| StartError::State("a single node has no other copy".to_owned()))?;
        let (mut folder, keys) = (DataFolder::open_for(&config.data, group.group())?, Keys::open(&config.keys, false)?);
        folder.claim(&config.keys)?;
        let journals = open_journals(&folder, &group, &keys)?;
        let bases = journals.iter().filter_map(|journal| journal.base(group.group()));
        let cuts: Result<Vec<_>, _> = bases.map(|base| dace::Base::cut_of(&base.bytes)).collect();
        let wanted =
            cuts.map_err(|error| StartError::Journal(error.to_string()))?.into_iter().max().unwrap_or_default();
        // The fetcher works beside an empty state and an empty log.
        let (links, empty) = (Arc::new(Links::default()), FjallState::open(folder.shadow(), FjallOptions::default())?);
        let state =
            StateStore::new(Arc::new(empty), folder.state_folder().clone(), Arc::default(), Spares::new(links.clone()));
        let (ledger, host) = (folder.ledger(), Arc::new(Host::new(config, keys, folder)));
        let mut fetcher =
            Fetcher::new(host.clone(), Arc::new(state), Arc::new(LogFiles::open(Arc::new(MemDisk::new()))?));
        // The next start compares the ledger with the last head that this member signed, before it can read the archive.
        if let Some(signed) = kept_head(group.group(), journals.iter()) {
            fetcher.floor_max = signed.size / TILE_ENTRIES * TILE_ENTRIES;
        }
        Ok(Self { host, links, fetcher, wanted, ledger })
    }

    /// Takes the links. It serves no request, and the other members count it as down.
    #[must_use]
    pub fn peers(&self) -> Peers {
        Peers::without_node(self.links.clone())
    }

    /// Tries until a member has sent its state.
    #[boxed]
    pub async fn run(self) -> Result<(), StartError> {
        let mut attempts = 0;
        let Incoming { cut, state, folder } = loop {
            self.host.space.measure();
            match self.fetcher.fetch(self.links.nearest_first(), self.wanted).await {
                Ok(incoming) => break incoming,
                Err(error) if attempts % LOG_EVERY == LOG_EVERY / 4 => {
                    tracing::warn!(%error, "the damaged state and ledger are not replaced yet; trying again");
                }
                Err(_) => {}
            }
            attempts += 1;
            tokio::time::sleep(RETRY_AFTER).await;
        };
        drop(state);
        let (data, ledger) = (&self.host.config.data, &self.ledger);
        // After a crash in between, the marker makes the next start check both again.
        let replaced = crate::host::folder::write_durably(&data.join(SUSPECT), b"")
            .and_then(|()| folder.take_over())
            .and_then(|()| remove_files(ledger))
            .and_then(|()| std::fs::remove_file(data.join(SUSPECT)));
        replaced.map_err(|source| StartError::Io { path: data.clone(), source })?;
        tracing::warn!(%cut, "replaced the damaged state and ledger with those of another member; check the disk");
        Ok(())
    }
}

fn open_journals(folder: &DataFolder, group: &GroupConfig, keys: &Keys) -> Result<Vec<Journal>, StartError> {
    let folders = EpochFolders::new(folder.root());
    let first = (folders.has_first()? && folders.over()? < FIRST).then(|| folder.journal());
    let later = folders.list()?.into_iter().map(|membership| folders.journal(membership.epoch));
    let options = JournalOptions::new(group.cluster, group.replica);
    let open = |path| Ok(Journal::open(open_disk(path)?, options, keys.node.clone())?.0);
    first.into_iter().chain(later).map(open).collect()
}

/// The directory itself stays, because it may be a link or a mount point.
fn remove_files(directory: &std::path::Path) -> std::io::Result<()> {
    for entry in std::fs::read_dir(directory)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            std::fs::remove_file(entry.path())?;
        }
    }
    std::fs::File::open(directory)?.sync_all()
}
