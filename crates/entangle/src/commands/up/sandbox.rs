//! Lists the node's directories in the service's unit. A unit with `ProtectSystem=strict` needs that for all but its state
//! directory. With the packaged `full`, the list still records which directories the service has been given.

use std::path::{Path, PathBuf};

use crate::exit::Failure;

/// The drop-in file that `entangle up` owns.
pub(super) const DROP_IN: &str = "/etc/systemd/system/entangle.service.d/entangle-up.conf";

const HOMES: [&str; 3] = ["/home", "/root", "/run/user"];
const TEMPORARY: [&str; 2] = ["/tmp", "/var/tmp"];

/// The unit's limits on the file system.
#[derive(PartialEq, Eq, Debug, Default)]
pub(super) struct Sandbox {
    /// `ProtectSystem=`
    pub(super) protects_system: bool,
    /// `ProtectHome=`
    pub(super) protects_homes: bool,
    /// `PrivateTmp=`
    pub(super) has_private_tmp: bool,
    /// `ReadWritePaths=`
    pub(super) writable: Vec<PathBuf>,
}

impl Sandbox {
    /// The directories that the unit does not list yet. Refuses one that no drop-in of ours can open.
    pub(super) fn closed<'a>(
        &self,
        state: Option<&Path>,
        directories: &'a [PathBuf],
    ) -> Result<Vec<&'a Path>, Failure> {
        let mut closed = Vec::new();
        for directory in directories {
            let below = |roots: &[&'static str]| roots.iter().copied().find(|root| directory.starts_with(root));
            let hidden = below(&HOMES).filter(|_| self.protects_homes);
            if let Some(root) = hidden.or_else(|| below(&TEMPORARY).filter(|_| self.has_private_tmp)) {
                return Err(Failure::usage(format!(
                    "the service cannot use {}, because it has no access to {root}; name another directory in the cluster \
                     file, for example below /srv",
                    directory.display()
                )));
            }
            let is_open =
                self.writable.iter().map(PathBuf::as_path).chain(state).any(|open| directory.starts_with(open));
            if self.protects_system && !is_open {
                closed.push(directory.as_path());
            }
        }
        Ok(closed)
    }

    /// The text of [`DROP_IN`]. It keeps the directories that are open now, because the node may still have data there.
    pub(super) fn drop_in(&self, closed: &[&Path]) -> Result<String, Failure> {
        let mut paths: Vec<&Path> = self.writable.iter().map(PathBuf::as_path).chain(closed.iter().copied()).collect();
        paths.sort_unstable();
        paths.dedup();
        let mut text =
            "# Written by `entangle up`. With the prefix -, a failed disk does not keep the node from starting.\n\
                        [Unit]\nAfter=remote-fs.target\n\n[Service]\n"
                .to_owned();
        for path in paths {
            let name = path.to_str().filter(|name| !name.contains(char::is_control)).ok_or_else(|| {
                Failure::usage(format!("systemd cannot name the directory {}; choose a plainer name", path.display()))
            })?;
            let name = name.replace('\\', r"\\").replace('"', "\\\"").replace('%', "%%");
            text += &format!("ReadWritePaths=\"-{name}\"\n");
        }
        Ok(text)
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    fn packaged() -> Sandbox {
        Sandbox {
            protects_system: true,
            protects_homes: true,
            has_private_tmp: true,
            writable: vec!["/mnt/old".into()],
        }
    }

    #[test]
    fn only_closed_directories_are_added() {
        let state = Some(Path::new("/var/lib/entangle"));
        let directories = ["/var/lib/entangle/data", "/mnt/old/a", "/mnt/older", "/mnt/5% \"b\""].map(PathBuf::from);
        let closed = packaged().closed(state, &directories).unwrap();
        assert_eq!(closed, [&directories[2], &directories[3]]);
        let lines =
            "ReadWritePaths=\"-/mnt/5%% \\\"b\\\"\"\nReadWritePaths=\"-/mnt/old\"\nReadWritePaths=\"-/mnt/older\"\n";
        assert!(packaged().drop_in(&closed).unwrap().ends_with(lines));
        assert!(Sandbox::default().closed(state, &directories).unwrap().is_empty());
        assert!(packaged().drop_in(&[Path::new("/mnt/a\nUser=root")]).is_err());
    }

    #[test]
    fn hidden_directories_are_refused() {
        for directory in ["/home/me/disk", "/var/tmp/drill"] {
            let directories = [PathBuf::from(directory)];
            assert!(packaged().closed(None, &directories).unwrap_err().sentence.contains("has no access to /"));
            assert!(Sandbox::default().closed(None, &directories).is_ok());
        }
    }
}
