//! What the programs that drive real nodes begin with: a seed, and the binary of the nodes.

use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::Context as _;

/// The seed that was given, or one drawn from the clock.
pub fn seed(given: Option<u64>) -> anyhow::Result<u64> {
    match given {
        Some(seed) => Ok(seed),
        None => Ok(SystemTime::now().duration_since(UNIX_EPOCH).context("the clock stands before 1970")?.as_secs()),
    }
}

/// The binary that was given, or `entangle` beside this program.
pub fn node_binary(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    let path = match given {
        Some(path) => std::path::absolute(path)?,
        None => std::env::current_exe()?.with_file_name("entangle"),
    };
    anyhow::ensure!(path.is_file(), "{} is not there: cargo build --release -p entangle", path.display());
    Ok(path)
}
