//! The files that both packages install, relative to a prefix such as `/usr` or `/usr/local`.

use std::path::Path;
use std::process::Command;

use super::system::{copy, files, output, write};
use super::{Error, Release};

/// Files of the repository, and where they go.
const COPIED: [(&str, &str); 7] = [
    ("deploy/systemd/entangle.service", "lib/systemd/system/entangle.service"),
    ("deploy/systemd/entangle.sysusers", "lib/sysusers.d/entangle.conf"),
    ("deploy/kms/systemd-creds", "lib/entangle/kms-systemd-creds"),
    ("deploy/entangle.toml", "share/entangle/entangle.toml"),
    ("deploy/haproxy.cfg", "share/entangle/haproxy.cfg"),
    ("deploy/nginx.conf", "share/entangle/nginx.conf"),
    ("deploy/prometheus/alerts.yml", "share/entangle/alerts.yml"),
];

/// Shells, and where each looks for completions.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/entangle"),
    ("fish", "share/fish/vendor_completions.d/entangle.fish"),
    ("zsh", "share/zsh/site-functions/_entangle"),
];

/// Documents beside the `docs` directory.
const DOCUMENTS: [&str; 5] = ["README.md", "CHANGELOG.md", "SECURITY.md", "LICENSE-APACHE", "LICENSE-MIT"];

/// The directory of the manual.
pub(super) const MANUAL: &str = "share/doc/entangle-store";

/// Puts the binary, service and configuration files, completions, man pages, manual and licences below `prefix`.
pub(super) fn install(release: &Release, prefix: &Path) -> Result<(), Error> {
    copy(&release.binary, &prefix.join("bin/entangle"))?;
    for (from, to) in COPIED {
        copy(&release.workspace.join(from), &prefix.join(to))?;
    }
    for (shell, to) in COMPLETIONS {
        write(&prefix.join(to), output(Command::new(&release.binary).args(["completions", shell]))?)?;
    }

    let man = prefix.join("share/man/man1");
    output(Command::new(&release.binary).args(["man", "--out"]).arg(&man))?;
    output(Command::new("gzip").args(["-9", "--no-name", "--recursive"]).arg(&man))?;

    let pages = files(&release.workspace.join("docs"))?.into_iter().map(|page| Path::new("docs").join(page));
    for document in pages.chain(DOCUMENTS.map(Into::into)) {
        copy(&release.workspace.join(&document), &prefix.join(MANUAL).join(&document))?;
    }
    write(&prefix.join(MANUAL).join("THIRD-PARTY-LICENSES"), &release.licences)
}
