//! The release archive: one directory whose contents unpack into `/usr/local`.

use std::path::Path;
use std::process::Command;

use super::system::{output, set_modes};
use super::{Error, Release, layout};

/// Builds the archive in `out` and returns its file name.
pub(super) fn build(release: &Release, staging: &Path, out: &Path) -> Result<String, Error> {
    let directory = format!("entangle-{}-{}-linux", release.version, std::env::consts::ARCH);
    let prefix = staging.join(&directory);
    layout::install(release, &prefix)?;
    set_modes(&prefix, &["bin/entangle", "lib/entangle/kms-systemd-creds"])?;

    let name = format!("{directory}.tar.gz");
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--owner=0", "--group=0", "--numeric-owner"]);
    tar.args(["--use-compress-program=gzip --no-name", &format!("--mtime=@{}", release.timestamp)]);
    output(tar.arg("--file").arg(out.join(&name)).arg(directory).current_dir(staging))?;
    Ok(name)
}
