//! The health of one disk: its marker, its lock, its free space, and the fault that keeps it out of service.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::Receiver;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use placement::space::Class;

use super::calls::{Call, Calls};
use super::slots::Slots;
use super::space::Limit;
use super::status::{DiskCondition, DiskStatus};
use super::{VaultError, prepare};
use crate::disk::Size;
use crate::marker::{Marker, MarkerError};

/// The vault directory on a disk.
pub(super) const VAULT: &str = "vault";
/// Why a marker is locked.
pub(super) const IN_USE: &str = "it is in use by another process, or by this node under another path";
/// Why a disk with a marker of this node is not used.
const MISPLACED: &str =
    "it is another or an earlier disk of this node; mount the right one, or run `entangle disk replace`";
/// The file that test writes go to.
const PROBE: &str = "probe";
/// Between two test writes on a healthy disk. Reading the marker is served from memory, and does not notice a dead device.
const PROBE_EVERY: Duration = Duration::from_secs(30);
/// A disk counts as full for this long after it refused a file. The next test write comes earlier.
const REFUSAL_HOLD: Duration = Duration::from_secs(45);
/// A disk stays out for this long after its first fault, and twice as long after each further one.
const HOLD_MIN: Duration = Duration::from_millis(500);
/// The longest hold. A disk without a fault for twice this time starts again with the shortest.
const HOLD_MAX: Duration = Duration::from_secs(300);

pub(super) type Fault = (DiskCondition, String);

pub(super) struct Disk {
    pub(super) path: PathBuf,
    pub(super) calls: Calls,
    pub(super) marker: Marker,
    /// Whether this process locks the disk and writes to it unasked. Offline tools do neither.
    pub(super) is_served: bool,
    is_closed: AtomicBool,
    /// The locked marker and its device and inode. The lock exposes a disk that is named twice, or used by two processes.
    lock: Mutex<Option<(files::FileLock, (u64, u64))>>,
    health: Mutex<Health>,
    pub(super) usage: Mutex<Usage>,
    pub(super) slots: Arc<Slots>,
}

#[derive(Default)]
struct Health {
    fault: Option<Fault>,
    /// When the last fault began, and for how long it keeps the disk out at least.
    hold: Option<(Instant, Duration)>,
    probed_at: Option<Instant>,
    /// The marker of another disk of this node that was last found at this path.
    found: Option<Marker>,
}

/// Space and traffic.
#[derive(Default)]
pub(super) struct Usage {
    pub(super) free_len: u64,
    total_len: u64,
    /// When the file system last refused a file. Without inodes or over a quota, it still reports free bytes.
    refused_at: Option<Instant>,
    device: Option<u64>,
    pub(super) read_len: u64,
    pub(super) written_len: u64,
    errors: u64,
}

impl Usage {
    pub(super) fn usable_len(&self) -> u64 {
        if self.refused_at.is_some_and(|at| at.elapsed() < REFUSAL_HOLD) { 0 } else { self.free_len }
    }

    pub(super) fn size(&self) -> Size {
        Size { free_len: self.usable_len(), total_len: self.total_len }
    }

    pub(super) fn refused(&mut self) {
        self.refused_at = Some(Instant::now());
    }

    pub(super) fn removed(&mut self) {
        self.refused_at = None;
    }
}

impl Disk {
    pub(super) fn new(path: PathBuf, marker: Marker, calls: Calls, slots: Slots, is_served: bool) -> Arc<Self> {
        let fault = Some((DiskCondition::Failed, "it has not been checked yet".to_owned()));
        Arc::new(Self {
            path,
            calls,
            marker,
            is_served,
            is_closed: AtomicBool::new(false),
            lock: Mutex::default(),
            health: Mutex::new(Health { fault, ..Health::default() }),
            usage: Mutex::default(),
            slots: Arc::new(slots),
        })
    }

    /// The present fault, if any. Does no IO.
    pub(super) fn fault(&self) -> Option<Fault> {
        if self.is_closed.load(Ordering::SeqCst) {
            return Some((DiskCondition::Failed, "it has been closed".to_owned()));
        }
        if let Err(error) = self.calls.check() {
            self.set_fault((DiskCondition::Hung, error.to_string()));
        }
        self.health.lock().fault.clone()
    }

    /// The error of an operation that found the disk out of service.
    pub(super) fn offline(&self, reason: &dyn std::fmt::Display) -> VaultError {
        VaultError::Offline(format!("the disk {} is out of service: {reason}", self.path.display()))
    }

    /// Takes the disk out of service unless its marker is in place. Blocks.
    pub(super) fn check_mounted(&self) -> Result<(), VaultError> {
        self.read_marker().map_err(|fault| {
            let error = self.offline(&fault.1);
            self.set_fault(fault);
            error
        })
    }

    /// Records a failed write, listing or removal. The disk then takes no writes, and is still read.
    pub(super) fn note_failure(&self, error: &VaultError) {
        self.usage.lock().errors += 1;
        if self.fault().is_none() {
            self.set_fault((DiskCondition::Failing, error.to_string()));
        }
    }

    /// Records a damaged or unreadable file. That may be one bad sector, so the next check decides about the disk.
    pub(super) fn note_damage(&self) {
        self.usage.lock().errors += 1;
        self.health.lock().probed_at = None;
    }

    /// Measures the free space. Blocks.
    pub(super) fn measure(&self) -> io::Result<Size> {
        let stat = rustix::fs::statvfs(&self.path)?;
        let mut usage = self.usage.lock();
        usage.free_len = stat.f_bavail.saturating_mul(stat.f_frsize);
        usage.total_len = stat.f_blocks.saturating_mul(stat.f_frsize);
        Ok(Size { free_len: usage.free_len, total_len: usage.total_len })
    }

    /// Starts a check in the background, which takes the disk out of service or back in.
    pub(super) fn start_check(self: &Arc<Self>) -> Receiver<()> {
        let disk = self.clone();
        self.calls.start_check(move |call| disk.check(call))
    }

    /// Blocks.
    pub(super) fn check(&self, call: &Call) {
        let (had_fault, hold) = (self.fault().is_some(), self.health.lock().hold);
        match self.examine(had_fault, call) {
            Ok(()) if had_fault && self.calls.check().is_ok() => {
                let mut health = self.health.lock();
                if health.hold == hold && hold.is_none_or(|(since, hold)| since.elapsed() >= hold) {
                    health.fault = None;
                }
            }
            Ok(()) => {}
            Err(fault) => {
                let keeps_lock = fault.0 == DiskCondition::Failing;
                self.set_fault(fault);
                if !keeps_lock {
                    // An open file would keep the operator from unmounting the disk.
                    let lock = self.lock.lock().take();
                    drop(lock);
                }
            }
        }
    }

    /// Unlocks the disk for good.
    pub(super) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        let lock = self.lock.lock().take();
        if self.calls.check().is_err() {
            // Unlocking a hung disk could block the shutdown.
            self.calls.discard(lock);
        }
    }

    /// The status, without what only the set of disks knows.
    pub(super) fn status(&self, limit: Limit) -> DiskStatus {
        let (fault, usage) = (self.fault(), self.usage.lock());
        let is_full = limit.account(usage.size()).free_for_bodies(Class::Client) == 0;
        let healthy = if is_full { DiskCondition::Full } else { DiskCondition::Online };
        let stored = self.slots.total();
        DiskStatus {
            path: self.path.clone(),
            condition: fault.as_ref().map_or(healthy, |fault| fault.0),
            problem: fault.map(|fault| fault.1),
            drain: None,
            shares_file_system_with: None,
            total_len: usage.total_len,
            free_len: usage.usable_len(),
            files: stored.map(|stored| stored.0),
            stored_len: stored.map(|stored| stored.1),
            read_len: usage.read_len,
            written_len: usage.written_len,
            errors: usage.errors,
            oldest_operation: self.calls.running.oldest(),
        }
    }

    /// The marker of another disk of this node, if a check has found one in place of its own.
    pub(super) fn found_marker(&self) -> Option<Marker> {
        self.health.lock().found.clone()
    }

    pub(super) fn device(&self) -> Option<u64> {
        self.usage.lock().device
    }

    fn set_fault(&self, fault: Fault) {
        let mut health = self.health.lock();
        if health.fault.is_none() {
            let recent = health.hold.filter(|(since, _)| since.elapsed() < 2 * HOLD_MAX);
            health.hold = Some((Instant::now(), recent.map_or(HOLD_MIN, |(_, hold)| (2 * hold).min(HOLD_MAX))));
        }
        if !fault.0.is_readable() {
            self.slots.interrupt();
        }
        health.fault = Some(fault);
    }

    fn examine(&self, had_fault: bool, call: &Call) -> Result<(), Fault> {
        let failed = |error: &dyn std::fmt::Display| (DiskCondition::Failed, error.to_string());
        self.read_marker()?;
        prepare::check(&self.path.join(VAULT)).map_err(|error| failed(&error))?;
        let marker = fs::metadata(self.path.join(Marker::NAME)).map_err(|error| failed(&error))?;
        self.usage.lock().device = Some(marker.dev());
        self.measure().map_err(|error| failed(&error))?;
        if !self.is_served || self.is_closed.load(Ordering::SeqCst) {
            return Ok(());
        }
        self.take_lock((marker.dev(), marker.ino()))?;
        call.progress();
        if had_fault || self.health.lock().probed_at.is_none_or(|at| at.elapsed() >= PROBE_EVERY) {
            match probe(&self.path) {
                Err(error) if !crate::disk::is_full(&error) => {
                    return Err((DiskCondition::Failing, format!("a test write failed: {}", with_advice(&error))));
                }
                Err(_) => self.usage.lock().refused(),
                Ok(()) => {}
            }
            self.health.lock().probed_at = Some(Instant::now());
        }
        Ok(())
    }

    fn read_marker(&self) -> Result<(), Fault> {
        match self.marker.check_directory(&self.path) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error @ MarkerError::Missing)) => Err((DiskCondition::Missing, error.to_string())),
            Ok(Err(error @ MarkerError::Foreign)) => {
                let found = self.marker.sibling_in(&self.path);
                let reason = if found.is_some() { MISPLACED.to_owned() } else { error.to_string() };
                self.health.lock().found = found;
                Err((DiskCondition::Foreign, reason))
            }
            Err(error) => Err((DiskCondition::Failed, format!("its marker cannot be read: {error}"))),
        }
    }

    fn take_lock(&self, identity: (u64, u64)) -> Result<(), Fault> {
        if self.lock.lock().as_ref().is_some_and(|(_, locked)| *locked == identity) {
            return Ok(());
        }
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::WouldBlock => (DiskCondition::Foreign, IN_USE.to_owned()),
            _ => (DiskCondition::Failed, format!("its marker cannot be locked: {error}")),
        };
        let path = self.path.join(Marker::NAME);
        let file = File::open(&path).and_then(|file| crate::disk::try_lock(file, &path)).map_err(failed)?;
        let mut lock = self.lock.lock();
        let earlier = if self.is_closed.load(Ordering::SeqCst) { None } else { lock.replace((file, identity)) };
        drop(lock);
        drop(earlier);
        Ok(())
    }
}

/// Two errors come from the host's set-up more often than from the device, and must not make an operator replace it.
pub(super) fn with_advice(error: &io::Error) -> String {
    let advice = match error.kind() {
        io::ErrorKind::ReadOnlyFilesystem => "check the mount, and a systemd service's `ReadWritePaths=`",
        io::ErrorKind::PermissionDenied => "make the node's user the owner of the directory",
        _ => return error.to_string(),
    };
    format!("{error}; {advice}; see docs/disks.md#add-a-disk")
}

fn probe(path: &Path) -> io::Result<()> {
    let file = path.join(VAULT).join(PROBE);
    let mut open = File::create(&file)?;
    io::Write::write_all(&mut open, b"entangle\n")?;
    open.sync_all()?;
    fs::remove_file(file)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_errors_of_the_set_up_get_advice() {
        assert!(with_advice(&io::ErrorKind::ReadOnlyFilesystem.into()).contains("ReadWritePaths="));
        assert!(with_advice(&io::ErrorKind::PermissionDenied.into()).contains("the owner"));
        assert_eq!(with_advice(&io::Error::other("a bad sector")), "a bad sector");
    }
}
