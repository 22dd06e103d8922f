//! Per-process state and resources: settings, keys, the data directory, free space, clocks, metrics and shutdown.

pub mod cipher;
pub mod clock;
pub(crate) mod cluster_clock;
pub(crate) mod data_keys;
pub(crate) mod departure;
pub(crate) mod disks;
pub(crate) mod epochs;
pub(crate) mod first_start;
pub(crate) mod folder;
pub(crate) mod job_board;
pub(crate) mod key_seal;
pub(crate) mod key_usage;
pub mod keys;
mod last_backup;
pub(crate) mod lifetime;
pub mod memory;
pub(crate) mod needed_keys;
pub mod pacing;
pub(crate) mod progress;
pub(crate) mod space;
pub(crate) mod stall;
mod state_folder;
mod writers;

use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};

use parking_lot::Mutex;
use placement::space::Class;
use store::journal::Statistics;
use types::GroupId;

use crate::config::NodeConfig;
use crate::error::{StartError, WriteError};
use crate::metrics::Metrics;
use cluster_clock::ClusterClock;
use data_keys::DataKeys;
use departure::Departure;
use folder::DataFolder;
use job_board::JobBoard;
use key_seal::KeySeal;
use key_usage::KeyUsage;
use keys::Keys;
use last_backup::LastBackup;
use lifetime::Lifetime;
use memory::Memory;
use space::Space;
use stall::Stall;
use writers::Writers;

/// The state that exists once per process, however many groups the process serves.
pub(crate) struct Host {
    pub(crate) config: NodeConfig,
    pub(crate) keys: Keys,
    pub(crate) key_seal: KeySeal,
    pub(crate) data_keys: DataKeys,
    pub(crate) needed_keys: needed_keys::NeededKeys,
    pub(crate) key_usage: KeyUsage,
    pub(crate) last_backup: LastBackup,
    pub(crate) metrics: Metrics,
    pub(crate) memory: Memory,
    pub(crate) space: Space,
    pub(crate) stall: Stall,
    pub(crate) cluster_clock: ClusterClock,
    pub(crate) writers: Mutex<Writers>,
    pub(crate) lifetime: Lifetime,
    pub(crate) jobs: JobBoard,
    pub(crate) departure: Departure,
    /// Whether gateways and the nodes of other groups can reach this node.
    pub(crate) takes_forwarded_writes: AtomicBool,
    /// When the node started, in Unix milliseconds.
    pub(crate) started_ms: u64,
    /// The same on the monotonic clock.
    pub(crate) started_at: std::time::Instant,
    /// The cluster version in the `format` file, or 0.
    format_version: AtomicU32,
    /// Holds the lock on the data directory until shutdown.
    folder: Mutex<Option<DataFolder>>,
}

impl Host {
    pub(crate) fn new(config: NodeConfig, keys: Keys, folder: DataFolder) -> Self {
        Self {
            space: Space::new(config.data.clone(), config.reserve_len),
            memory: Memory::new(&config),
            key_seal: KeySeal::new(&config),
            data_keys: DataKeys::of_node(&config),
            needed_keys: needed_keys::NeededKeys::default(),
            key_usage: KeyUsage::load(&config.data),
            last_backup: LastBackup::load(&config.data),
            config,
            keys,
            stall: Stall::default(),
            metrics: Metrics::default(),
            cluster_clock: ClusterClock::default(),
            writers: Mutex::default(),
            lifetime: Lifetime::default(),
            jobs: JobBoard::default(),
            departure: Departure::default(),
            takes_forwarded_writes: AtomicBool::new(false),
            started_ms: clock::now().wall_ns / 1_000_000,
            started_at: std::time::Instant::now(),
            format_version: AtomicU32::new(folder.version),
            folder: Mutex::new(Some(folder)),
        }
    }

    /// What the `format` file of the data directory must hold.
    pub(crate) fn format(&self, group: GroupId) -> String {
        folder::format_of(group, self.format_version.load(Ordering::Relaxed))
    }

    /// Makes builds that lack this cluster version refuse the data directory. The node must stop if that fails.
    pub(crate) fn require_version(&self, group: GroupId, version: u32) -> Result<(), StartError> {
        if self.format_version.load(Ordering::Relaxed) >= version {
            return Ok(());
        }
        // First, so that a scrub does not put the old content back.
        self.format_version.store(version, Ordering::Relaxed);
        folder::write_format(&self.config.data, group, version)
    }

    /// Fails once the node has failed or has begun to shut down.
    pub(crate) fn running(&self) -> Result<(), WriteError> {
        self.lifetime.running()
    }

    /// The same for each turn of a long loop, which also counts as progress of the job that runs the loop.
    pub(crate) fn advance(&self) -> Result<(), WriteError> {
        progress::advance();
        self.running()
    }

    /// The error for a request that the node dropped because it stopped.
    pub(crate) fn stop_error(&self) -> WriteError {
        self.running().err().unwrap_or(WriteError::Stopping)
    }

    /// Totals over all journal writers since the start.
    pub(crate) fn journal_statistics(&self) -> Statistics {
        self.writers.lock().statistics()
    }

    /// Admits a write to the data directory that adds about `len` bytes. Writes that free space are always admitted.
    pub(crate) fn admit(&self, class: Class, len: u64) -> Result<(), WriteError> {
        if class == Class::Freeing {
            return Ok(());
        }
        let admitted = self.space.admit(class, len);
        admitted.map_err(|refusal| WriteError::DiskFull { free: refusal.free_len, reserve: refusal.kept_len })?;
        if self.writers.lock().is_low() {
            return Err(self.disk_full());
        }
        Ok(())
    }

    /// Admits a large body, wherever it is stored. Its command needs a data directory that works and takes writes.
    pub(crate) fn admit_upload(&self) -> Result<(), WriteError> {
        self.stall.check()?;
        self.admit(Class::Client, 0)
    }

    /// The data directory, for messages that other machines show.
    pub(crate) fn data_path(&self) -> String {
        let data = &self.config.data;
        std::path::absolute(data).as_ref().unwrap_or(data).display().to_string()
    }

    /// The error for a full disk, with a fresh measurement.
    pub(crate) fn disk_full(&self) -> WriteError {
        self.space.measure();
        WriteError::DiskFull { free: self.space.free(), reserve: self.space.reserve() }
    }

    /// Unlocks the data directory. Call it only after all threads and jobs have ended.
    pub(crate) fn release_folder(&self) {
        self.folder.lock().take();
    }

    pub(crate) fn holds_folder(&self) -> bool {
        self.folder.lock().is_some()
    }
}
