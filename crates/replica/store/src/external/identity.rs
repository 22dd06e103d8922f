//! Reads and writes the marker of an external vault.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;

use super::{External, ExternalError};
use crate::marker::{Marker, MarkerError};

impl External {
    /// Whether the vault is a directory.
    #[must_use]
    pub fn is_directory(&self) -> bool {
        self.directory.is_some()
    }

    /// Fails with [`ExternalError::Unrecognised`] unless the folder holds this marker.
    pub async fn check_marker(&self, marker: &Marker) -> Result<(), ExternalError> {
        let checked = if self.is_directory() {
            let marker = marker.clone();
            self.in_directory(move |_, folder| marker.check_directory(folder)).await?
        } else {
            match self.get_at(&self.path(Marker::NAME), marker.as_bytes().len(), None).await {
                Ok(found) => marker.check(&found),
                Err(ExternalError::Missing) => Err(MarkerError::Missing),
                Err(ExternalError::Damaged) => Err(MarkerError::Foreign),
                Err(error) => return Err(error),
            }
        };
        checked.map_err(ExternalError::Unrecognised)
    }

    /// Writes the marker durably.
    pub async fn put_marker(&self, marker: &Marker) -> Result<(), ExternalError> {
        if !self.is_directory() {
            return self.put_at(&self.path(Marker::NAME), Bytes::copy_from_slice(marker.as_bytes())).await;
        }
        let marker = marker.clone();
        let write = move |root: &Path, folder: &Path| {
            std::fs::create_dir_all(folder)?;
            marker.write_directory(folder)?;
            let mut parents = folder.ancestors().skip(1).take_while(|parent| parent.starts_with(root));
            parents.try_for_each(|parent| std::fs::File::open(parent)?.sync_all())
        };
        self.in_directory(write).await
    }

    /// Whether a directory vault has this subdirectory at its root.
    pub async fn has_directory(&self, name: &str) -> Result<bool, ExternalError> {
        let name = name.to_owned();
        self.in_directory(move |root, _| root.join(name).try_exists()).await
    }

    /// Removes the folder of a directory vault if test objects were all that it ever held, and they are gone.
    pub async fn remove_probe_folder(&self) {
        let remove = |_: &Path, folder: &Path| {
            std::fs::remove_dir(folder.join("probes"))?;
            std::fs::remove_dir(folder)
        };
        // Fails, as intended, while another member's test object is there.
        let _ = self.in_directory(remove).await;
    }

    /// Runs blocking work on the root and the folder of a directory vault, if the root exists. Each write and read begins
    /// here, so a hung mount holds a bounded number of threads however often it is tried.
    pub(super) async fn in_directory<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Path, &Path) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ExternalError> {
        let root = self.directory.clone().ok_or_else(|| ExternalError::Config("it is not a directory".to_owned()))?;
        let failed = |error: &dyn std::fmt::Display| ExternalError::Failed(format!("{}: {error}", root.display()));
        let permit = self.threads.clone().acquire_owned().await.map_err(|error| failed(&error))?;
        let (base, folder): (_, PathBuf) = (root.clone(), root.join(self.folder.as_ref()));
        let done = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            std::fs::metadata(base.as_ref())?;
            work(&base, &folder)
        });
        done.await.map_err(|error| failed(&error))?.map_err(|error| failed(&error))
    }
}
