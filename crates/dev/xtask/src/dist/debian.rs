//! The Debian package. It is called `entangle-store` because Debian's own `entangle` is an unrelated program, which
//! `apt upgrade` would otherwise install in its place.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::system::{at, copy, files, output, set_modes, write};
use super::{Error, Release, layout};

/// The field is mandatory. Packagers set `DEB_MAINTAINER`.
const MAINTAINER: &str = "Entangle <entangle@maintainer.invalid>";

/// Builds the package in `out` and returns its file name.
pub(super) fn build(release: &Release, staging: &Path, out: &Path) -> Result<String, Error> {
    let root = staging.join("deb");
    install(release, &root)?;
    let contents = files(&root)?;
    let mut size_kib = 0;
    for path in contents.iter().map(|file| root.join(file)) {
        size_kib += fs::metadata(&path).map_err(at(&path))?.len().div_ceil(1024);
    }
    write(&root.join("DEBIAN/md5sums"), output(Command::new("md5sum").args(&contents).current_dir(&root))?)?;

    // In Debian's order a pre-release sorts before its release only with a tilde.
    let version = release.version.replacen('-', "~", 1);
    let architecture = output(Command::new("dpkg").arg("--print-architecture"))?.trim().to_owned();
    let sources = release.workspace.join("deploy/debian");
    let control = fs::read_to_string(sources.join("control")).map_err(at(&sources.join("control")))?;
    let control = control
        .replace("@VERSION@", &version)
        .replace("@ARCHITECTURE@", &architecture)
        .replace("@MAINTAINER@", &std::env::var("DEB_MAINTAINER").unwrap_or_else(|_| MAINTAINER.to_owned()))
        .replace("@INSTALLED_SIZE@", &size_kib.to_string())
        .replace("@LIBRARIES@", &libraries(release, staging)?);
    write(&root.join("DEBIAN/control"), control)?;
    for file in ["conffiles", "postinst", "prerm", "postrm"] {
        copy(&sources.join(file), &root.join("DEBIAN").join(file))?;
    }
    set_modes(
        &root,
        &["usr/bin/entangle", "usr/lib/entangle/kms-systemd-creds", "DEBIAN/postinst", "DEBIAN/prerm", "DEBIAN/postrm"],
    )?;

    let name = format!("entangle-store_{version}_{architecture}.deb");
    let mut dpkg = Command::new("dpkg-deb");
    // Ubuntu's default, zstd, cannot be read by older Debian releases.
    dpkg.args(["--root-owner-group", "-Zgzip", "--build"]).arg(&root).arg(out.join(&name));
    output(dpkg.env("SOURCE_DATE_EPOCH", &release.timestamp))?;
    Ok(name)
}

/// The common layout, and what Debian expects in other places.
fn install(release: &Release, root: &Path) -> Result<(), Error> {
    let prefix = root.join("usr");
    layout::install(release, &prefix)?;
    copy(&release.workspace.join("deploy/entangle.toml"), &root.join("etc/entangle/entangle.toml"))?;
    copy(&release.workspace.join("deploy/debian/copyright"), &prefix.join(layout::MANUAL).join("copyright"))?;
    let zsh = prefix.join("share/zsh");
    fs::rename(zsh.join("site-functions"), zsh.join("vendor-completions")).map_err(at(&zsh))
}

/// The packages of the shared libraries that the binary needs, with their oldest sufficient versions.
fn libraries(release: &Release, staging: &Path) -> Result<String, Error> {
    // dpkg-shlibdeps runs only beside a source package's control file.
    write(&staging.join("debian/control"), "Source: entangle-store\n")?;
    // The loader may prefer the `libgcc_s` of a compiler that is in no package.
    let triplet = output(Command::new("dpkg-architecture").arg("-qDEB_HOST_MULTIARCH"))?;
    let system = format!("-l/lib/{}", triplet.trim());
    let found = output(Command::new("dpkg-shlibdeps").args(["-O", &system]).arg(&release.binary).current_dir(staging))?;
    Ok(found.trim().trim_start_matches("shlibs:Depends=").to_owned())
}
