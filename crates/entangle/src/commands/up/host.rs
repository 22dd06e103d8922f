//! This host: its entry in the cluster file, its settings, and what its directories say about it.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use frontend::{BindError, Tls};
use mesh::links::identity::CertifiedNode;
use server::cluster::ClusterError;

use crate::exit::Failure;
use crate::settings::backup_section::directories;
use crate::settings::cluster_file::{ClusterFile, Member};
use crate::settings::{Environment, Layer, Settings};

/// They would give the node another place in the cluster than the file does.
const OVERRIDES: [&str; 4] = ["ENTANGLE_REGION", "ENTANGLE_ROLE", "ENTANGLE_MESH_ADVERTISE", "ENTANGLE_BOOTSTRAP"];

pub(in crate::commands) struct Host {
    pub(in crate::commands) file: ClusterFile,
    pub(in crate::commands) member: Member,
    /// Without a join token.
    pub(in crate::commands) settings: Settings,
}

impl Host {
    pub(in crate::commands) fn load(
        path: &Path,
        name: Option<String>,
        environment: &Environment,
    ) -> Result<Self, Failure> {
        let flags: Layer = name.into_iter().map(|name| ("name", name)).collect();
        let settings = Settings { join: None, ..Settings::load(flags, environment, Some(path))? };
        let file = settings.cluster_file.clone();
        let member = file.as_ref().zip(settings.name.as_deref()).and_then(|(file, name)| file.member(name)).cloned();
        let Some((file, member)) = file.zip(member) else {
            return Err(Failure::usage(format!(
                "{} is not a cluster file, because it has no table [members]; docs/cluster.md describes the file, and \
                 `entangle serve` runs a single node",
                path.display()
            )));
        };
        let differs = [
            settings.region != member.region,
            settings.role != member.role,
            settings.mesh_advertise.as_ref() != Some(&member.address),
            settings.bootstrap,
        ];
        if let Some((variable, _)) = OVERRIDES.into_iter().zip(differs).find(|(_, differs)| *differs) {
            return Err(Failure::usage(format!("{variable} contradicts {}; unset the variable", path.display())));
        }
        Ok(Self { file, member, settings })
    }

    /// The other members of the file, as names and addresses.
    pub(super) fn others(&self) -> Vec<(String, String)> {
        let others = self.file.members.iter().filter(|other| other.name != self.member.name);
        others.map(|other| (other.name.clone(), other.address.clone())).collect()
    }

    /// The directories that only this host's node writes to.
    pub(super) fn own_directories(&self) -> Vec<PathBuf> {
        let Settings { data, keys, disks, .. } = &self.settings;
        let backup = self.file.backup.as_ref();
        let drill = backup.and_then(|backup| backup.drill.as_ref()).filter(|drill| drill.on == self.member.name);
        let scratch = drill.and_then(|drill| drill.scratch.as_deref());
        let repositories = backup.filter(|backup| !backup.shared_directory).into_iter().flat_map(directories);
        [data, keys].into_iter().chain(disks).cloned().chain(repositories.chain(scratch).map(PathBuf::from)).collect()
    }

    /// The directories that all members write to.
    pub(super) fn shared_directories(&self) -> Vec<PathBuf> {
        let backup = self.file.backup.iter().filter(|backup| backup.shared_directory);
        backup.flat_map(directories).map(PathBuf::from).collect()
    }

    /// Whether a process has the data directory open.
    pub(in crate::commands) fn is_running(&self) -> Result<bool, Failure> {
        let data = &self.settings.data;
        crate::commands::serve::is_in_use(data).map_err(|error| unreadable(data, &error))
    }

    /// Whether the data directory holds a store.
    pub(in crate::commands) fn has_data(&self) -> Result<bool, Failure> {
        exists(&self.settings.data.join("cluster"))
    }

    /// Whether the keys directory has a file.
    pub(super) fn has_key_file(&self, name: &str) -> Result<bool, Failure> {
        exists(&self.settings.keys.join(name))
    }

    pub(super) fn certificate(&self) -> Result<Option<CertifiedNode>, Failure> {
        CertifiedNode::read(&self.settings.keys).map_err(|error| Failure::from(&ClusterError::from(error)))
    }

    /// Files that root creates among those of another user would stop that user's node.
    pub(in crate::commands) fn expect_own_directories(&self) -> Result<(), Failure> {
        let is_foreign = |directory: &&Path| directory.metadata().is_ok_and(|found| found.uid() != 0);
        let foreign = [self.settings.keys.as_path(), self.settings.data.as_path()].into_iter().find(is_foreign);
        match foreign.filter(|_| rustix::process::geteuid().is_root()) {
            Some(directory) => Err(Failure::usage(format!(
                "{} belongs to another user than root; run this command as that user",
                directory.display()
            ))),
            None => Ok(()),
        }
    }

    /// The first host has created a shared repository, so a host that lacks the directory has not mounted it.
    pub(super) fn expect_shared_repository(&self) -> Result<(), Failure> {
        let shared = self.file.backup.as_ref().filter(|backup| backup.shared_directory && backup.to.starts_with('/'));
        let Some(to) = shared.map(|backup| &backup.to) else { return Ok(()) };
        std::fs::read_dir(to).map(drop).map_err(|error| {
            Failure::failed(format!(
                "the repository {to} cannot be read on this host: {error}; mount it, and give the node's user access to it"
            ))
        })
    }

    /// Loads the certificates as the node does, which finds a wrong path or a wrong key before the node starts with it.
    pub(super) fn expect_certificates(&self) -> Result<(), Failure> {
        let unusable = |path: &Path, error: String| {
            Failure::usage(format!(
                "{}: {error}; correct `tls` in {}, or make the file readable for the node's user",
                path.display(),
                self.file.path.display()
            ))
        };
        for tls in self.settings.certificate_files() {
            Tls::load(&tls.config()).map_err(|error| match error {
                BindError::Tls { path, reason } => unusable(&path, reason),
                error => Failure::failed(error.to_string()),
            })?;
        }
        if let Some(ca) = self.file.ca() {
            files::pem::read_certificates(&ca).map_err(|error| unusable(&ca, error.to_string()))?;
        }
        Ok(())
    }
}

/// A directory that cannot be read must not pass for an empty one.
fn exists(path: &Path) -> Result<bool, Failure> {
    path.try_exists().map_err(|error| unreadable(path, &error))
}

fn unreadable(path: &Path, error: &std::io::Error) -> Failure {
    Failure::failed(format!("{}: {error}; run this command as the node's user, or correct `data`", path.display()))
}
