//! Finds the directories that root may give to the service's user, who must not be able to point root at another one.

use std::fs::{File, Metadata, Permissions};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use rustix::fs::{Mode, OFlags, mkdirat, openat};

/// An open directory that is like a new file system: empty, and writable only for root.
pub(super) struct Unclaimed(File);

impl Unclaimed {
    /// Creates what is missing of an absolute path, and follows links, but both only in directories that root alone can
    /// change. `None` if that does not lead to an unclaimed directory.
    pub(super) fn open(path: &Path) -> io::Result<Option<Self>> {
        let mut directory = File::open("/")?;
        for name in path.iter().skip(1) {
            let is_trusted = is_only_roots(&directory.metadata()?);
            let is_created = is_trusted && mkdirat(&directory, name, Mode::RWXU).is_ok();
            let links = if is_trusted { OFlags::empty() } else { OFlags::NOFOLLOW };
            let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC | links;
            // The node reports a directory that it cannot use.
            let Ok(opened) = openat(&directory, name, flags, Mode::empty()) else { return Ok(None) };
            directory = opened.into();
            if is_created {
                // Whatever root's umask is, the user must be able to pass through.
                directory.set_permissions(Permissions::from_mode(0o755))?;
            }
        }
        let found = Self(directory);
        Ok((is_only_roots(&found.0.metadata()?) && files::is_empty(&found.path(), &[])?).then_some(found))
    }

    /// Names this directory for a child process, whatever happens to its path meanwhile.
    pub(super) fn path(&self) -> PathBuf {
        format!("/proc/{}/fd/{}/.", std::process::id(), self.0.as_raw_fd()).into()
    }
}

fn is_only_roots(directory: &Metadata) -> bool {
    directory.uid() == 0 && directory.mode() & 0o022 == 0
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn a_link_that_another_user_can_replace_is_not_followed() {
        let root = tempfile::tempdir().unwrap();
        let [target, open, used] = ["target", "open", "used"].map(|name| root.path().join(name));
        for (directory, mode) in [(&target, 0o755), (&open, 0o777), (&used, 0o755)] {
            fs::create_dir(directory).unwrap();
            fs::set_permissions(directory, Permissions::from_mode(mode)).unwrap();
        }
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        fs::write(used.join("file"), "").unwrap();
        std::os::unix::fs::symlink(&target, open.join("link")).unwrap();
        let is_unclaimed = |path: &Path| Unclaimed::open(path).unwrap().is_some();
        assert!(!is_unclaimed(&open.join("link")) && !is_unclaimed(&open.join("new")) && !is_unclaimed(&used));
        let is_root = rustix::process::geteuid().is_root();
        assert_eq!([is_unclaimed(&target), is_unclaimed(&root.path().join("new/disk"))], [is_root; 2]);
    }
}
