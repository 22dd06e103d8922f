//! Shifts the wall clocks of unmodified binaries, on Linux.
//!
//! A small preloaded library adds two offsets from a shared file: slot 0 for every process, and one slot for each node. Unlike
//! the hooks of the feature `faults`, this works with released builds, and also moves the clocks that sign requests.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

use anyhow::{Context as _, ensure};

pub(crate) const NODE_VARIABLE: &str = "CHAOS_CLOCK_NODE";
const FILE_VARIABLE: &str = "CHAOS_CLOCK_FILE";
const SLOTS: u64 = 512;
const SLOT_LEN: u64 = 8;

/// Compiles the library into `directory`.
pub(crate) fn build(directory: &Path) -> anyhow::Result<PathBuf> {
    let (source, library) = (directory.join("clock.c"), directory.join("clock.so"));
    fs::write(&source, include_str!("clock.c"))?;
    let mut compiler = Command::new("cc");
    compiler.args(["-shared", "-fPIC", "-O1", &format!("-DSLOTS={SLOTS}"), "-o"]).args([&library, &source]).arg("-ldl");
    ensure!(compiler.status().context("cannot run cc")?.success(), "cannot compile {}", source.display());
    Ok(library)
}

/// Lets a process shift its own clock and those of its children.
pub(crate) fn preload(command: &mut Command, library: &Path, directory: &Path) -> anyhow::Result<()> {
    let path = directory.join("clocks");
    File::create(&path)?.set_len(SLOTS * SLOT_LEN)?;
    command.env("LD_PRELOAD", library).env(FILE_VARIABLE, path);
    Ok(())
}

/// Moves all clocks forward.
pub(crate) fn advance(by: Duration) -> anyhow::Result<()> {
    let before = SystemTime::now();
    shift(0, by.as_secs().try_into()?)?;
    ensure!(SystemTime::now() > before + by / 2, "the clock did not move: this test needs LD_PRELOAD");
    Ok(())
}

/// Moves the clock of one node.
pub(crate) fn shift(node: u32, seconds: i64) -> anyhow::Result<()> {
    let path = std::env::var_os(FILE_VARIABLE).context("the clock library is not loaded")?;
    let file = File::options().read(true).write(true).open(path)?;
    let (mut offset, at) = ([0; 8], u64::from(node) * SLOT_LEN);
    file.read_exact_at(&mut offset, at)?;
    Ok(file.write_all_at(&(i64::from_ne_bytes(offset) + seconds).to_ne_bytes(), at)?)
}
