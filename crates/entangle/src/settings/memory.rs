//! The setting `--memory` and the two cache sizes, with defaults from the machine and its control groups.

use std::fs::read_to_string;
use std::path::Path;

use node::memory::{BUDGET_LEN_MIN, MemoryPlan};

use super::{Environment, Layer, Layers, parse};
use crate::exit::Failure;

/// The budget where the machine's memory is unknown, and the largest default without a cgroup limit.
const DEFAULT_LEN_MAX: u64 = 4 << 30;

/// Sizes in bytes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Memory {
    pub(crate) budget_len: u64,
    pub(crate) state_len: u64,
    pub(crate) objects_len: u64,
}

/// Only the budget, in bytes. `None` if the settings are invalid, which the command reports when it loads them.
pub(crate) fn memory_budget(flags: Layer, environment: &Environment, path: Option<&Path>) -> Option<u64> {
    let (layers, _) = Layers::of_node(flags, environment, path).ok()?;
    Some(load(&layers).ok()?.budget_len)
}

pub(super) fn load(layers: &Layers<'_>) -> Result<Memory, Failure> {
    let size = |key| layers.optional(key).map(|found| parse::size(&found)).transpose();
    let given = size("memory.limit")?;
    let budget_len = given.unwrap_or_else(|| default_budget(Path::new("/")));
    let cache_len = MemoryPlan::cache_len(budget_len);
    let objects_len = size("memory.objects")?.unwrap_or(cache_len);
    let mut state_default = MemoryPlan::state_cache_len(budget_len);
    if given.is_some() && !MemoryPlan::new(budget_len, state_default.saturating_add(objects_len)).fits {
        // Earlier releases accepted an object cache that leaves only this much.
        state_default = cache_len;
    }
    let state_len = size("memory.state")?.unwrap_or(state_default);
    let caches_len = state_len.saturating_add(objects_len);
    if given.is_none() {
        // Caches that were enlarged without a budget come on top of the default one.
        let budget_len = budget_len.saturating_add(caches_len.saturating_sub(state_default + cache_len));
        return Ok(Memory { budget_len, state_len, objects_len });
    }
    let origin = layers.find("memory.limit").origin;
    if budget_len < BUDGET_LEN_MIN {
        return Err(Failure::usage(format!("{origin}: a node needs at least {}MiB", BUDGET_LEN_MIN >> 20)));
    }
    if !MemoryPlan::new(budget_len, caches_len).fits {
        return Err(Failure::usage(format!(
            "{origin}: the caches leave no memory for transfers; raise it, or lower --memory-state and --memory-objects"
        )));
    }
    Ok(Memory { budget_len, state_len, objects_len })
}

/// Four fifths of the cgroup limit, which leaves room for the page cache and the allocator. Without a limit, half of the
/// machine's memory up to [`DEFAULT_LEN_MAX`].
fn default_budget(root: &Path) -> u64 {
    let machine = machine_len(root);
    let budget = match cgroup_limit(root).filter(|limit| machine.is_none_or(|machine| *limit < machine)) {
        Some(limit) => limit / 5 * 4,
        None => machine.map_or(DEFAULT_LEN_MAX, |machine| (machine / 2).min(DEFAULT_LEN_MAX)),
    };
    budget.max(BUDGET_LEN_MIN)
}

fn machine_len(root: &Path) -> Option<u64> {
    let text = read_to_string(root.join("proc/meminfo")).ok()?;
    let kib = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?.split_whitespace().next()?;
    kib.parse::<u64>().ok()?.checked_mul(1024)
}

/// The lowest limit of this process's control group and its ancestors, in cgroup v2 or v1.
fn cgroup_limit(root: &Path) -> Option<u64> {
    let groups = read_to_string(root.join("proc/self/cgroup")).ok()?;
    let limits = groups.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(':')?;
        let (mount, names): (&str, &[&str]) = match controllers {
            // Above `memory.high`, the kernel throttles the process.
            "" => ("sys/fs/cgroup", &["memory.max", "memory.high"]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                ("sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
            }
            _ => return None,
        };
        let groups = Path::new(group.trim_start_matches('/')).ancestors();
        let paths = groups.flat_map(|group| names.iter().map(move |name| root.join(mount).join(group).join(name)));
        paths.filter_map(|path| read_to_string(path).ok()?.trim().parse::<u64>().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn the_default_follows_the_lowest_cgroup_limit() {
        let root = tempfile::tempdir().unwrap();
        let budget_after = |path: &str, text: &str| {
            let path = root.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, text).unwrap();
            default_budget(root.path()) >> 20
        };
        assert_eq!(budget_after("proc/self/cgroup", "4:memory:/old\n0::/pods/one\n"), 4096);
        assert_eq!(budget_after("proc/meminfo", "MemTotal:  4194304 kB\n"), 2048);
        assert_eq!(budget_after("sys/fs/cgroup/pods/one/memory.max", "max\n"), 2048);
        assert_eq!(budget_after("sys/fs/cgroup/memory/memory.limit_in_bytes", "9223372036854771712\n"), 2048);
        assert_eq!(budget_after("sys/fs/cgroup/pods/memory.max", "1048576000\n"), 800);
        assert_eq!(budget_after("sys/fs/cgroup/pods/one/memory.high", "524288000\n"), 400);
        assert_eq!(budget_after("sys/fs/cgroup/memory/old/memory.limit_in_bytes", "1000000\n"), 256);
        assert!(MemoryPlan::new(BUDGET_LEN_MIN, 2 * MemoryPlan::cache_len(BUDGET_LEN_MIN)).fits);
    }
}
