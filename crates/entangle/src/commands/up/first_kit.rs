//! Remembers where `entangle up` has written the recovery kit, which is of no use until it has left this host.

use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

/// In the keys directory. It holds the kit's absolute path.
const NOTE_FILE: &str = "up-kit-path";

/// Call this before the kit is written, so that no interruption leaves a kit that nobody is told of.
pub(super) fn note(keys: &Path, kit: &Path) -> std::io::Result<()> {
    files::write_durably(&keys.join(NOTE_FILE), kit.as_os_str().as_bytes())
}

/// What to say for as long as the kit is in that place.
pub(in crate::commands) fn warning(keys: &Path) -> Option<String> {
    let path = files::read_text(keys.join(NOTE_FILE)).ok()?;
    Path::new(path.as_str()).is_file().then(|| {
        format!(
            "the recovery kit is still on this host, in {}, where it would be lost with the cluster and exposes the \
             backups; store it elsewhere, and delete it here",
            path.as_str()
        )
    })
}
