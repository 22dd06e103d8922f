//! Ends a worker when its node is gone, or when its drill would take the node's disk space or too much memory.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::json;
use server::backups::{DrillWork, Verdict};

use crate::console::{Console, bytes};

const CHECK_EVERY: Duration = Duration::from_millis(100);
/// The restore may still create files while they are deleted.
const REMOVALS_MAX: u32 = 100;

/// Exits when standard input is closed, after deleting a drill's `copy`.
pub(super) fn follow_node(copy: Option<PathBuf>) {
    // If memory runs out, Linux then kills this process rather than the node.
    let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        // The next drill deletes what stays.
        let _ = copy.as_deref().map(remove_copy);
        std::process::exit(1);
    });
}

/// Checks the limits of a drill, and keeps doing so. The node deletes the copy of a drill that exits.
pub(super) fn limit_drill(drill: &DrillWork, console: Console) -> Result<(), String> {
    let (directory, limits) = (drill.directory.clone(), (drill.free_len_min, drill.memory_len_max));
    let check = move || excess(free_len(&directory), memory_len(), limits);
    check().map_or(Ok(()), Err)?;
    std::thread::spawn(move || {
        loop {
            std::thread::sleep(CHECK_EVERY);
            if let Some(reason) = check() {
                console.document(&json!(Verdict::failed(reason)));
                std::process::exit(1);
            }
        }
    });
    Ok(())
}

pub(super) fn remove_copy(directory: &Path) -> io::Result<()> {
    let mut attempts = 1;
    loop {
        match std::fs::remove_dir_all(directory) {
            Err(error) if error.kind() == ErrorKind::DirectoryNotEmpty && attempts < REMOVALS_MAX => attempts += 1,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
            removed => return removed,
        }
    }
}

fn excess(free_len: Option<u64>, memory_len: Option<u64>, (free_min, memory_max): (u64, u64)) -> Option<String> {
    if free_len.is_some_and(|len| len < free_min) {
        let free = bytes(free_min);
        return Some(format!(
            "it was stopped to leave {free} free on its disk; give the drill a larger scratch directory"
        ));
    }
    memory_len.filter(|len| *len > memory_max).map(|_| {
        format!("it was stopped at {} of memory; raise that member's --memory, or name another", bytes(memory_max))
    })
}

fn free_len(directory: &Path) -> Option<u64> {
    rustix::fs::statvfs(directory).ok().map(|volume| volume.f_bavail.saturating_mul(volume.f_frsize))
}

/// Known only on Linux.
fn memory_len() -> Option<u64> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let kib = status.lines().find_map(|line| line.strip_prefix("RssAnon:"))?.split_whitespace().next()?;
    kib.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_drill_stops_beyond_either_limit() {
        assert_eq!(excess(Some(100), Some(50), (100, 50)), None);
        assert!(excess(Some(99), Some(50), (100, 50)).is_some_and(|reason| reason.contains("scratch")));
        assert!(excess(None, Some(51), (100, 50)).is_some_and(|reason| reason.contains("--memory")));
        assert!(free_len(Path::new("/")).is_some());
        assert_eq!(memory_len().is_some(), cfg!(target_os = "linux"));
    }
}
