//! Objects with names of the caller's choice, for backup repositories.

use bytes::Bytes;
use futures::stream::{self, BoxStream, StreamExt as _};
use object_store::ObjectMeta;

use super::{External, ExternalError};

/// An object in a listing.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Listed {
    /// Its name below the location.
    pub name: String,
    /// Its length in bytes.
    pub len: u64,
    /// When it was written, in Unix milliseconds of the store's clock.
    pub modified_ms: i64,
}

impl External {
    /// Stores an object durably, replacing any of the same name.
    pub async fn put_object(&self, name: &str, bytes: Bytes) -> Result<(), ExternalError> {
        self.put_at(&self.path(name), bytes).await
    }

    /// Reads an object that must have `len` bytes.
    pub async fn get_object(&self, name: &str, len: usize) -> Result<Bytes, ExternalError> {
        self.get_at(&self.path(name), len, None).await
    }

    /// Reads the first byte of an object that must have `len` bytes. A listing also shows objects that cannot be read.
    pub async fn test_object(&self, name: &str, len: usize) -> Result<(), ExternalError> {
        self.get_at(&self.path(name), len, Some(0..1)).await.map(drop)
    }

    /// Streams the objects in a directory and its subdirectories, in no particular order.
    pub async fn list_objects(&self, directory: &str) -> BoxStream<'static, Result<Listed, ExternalError>> {
        if let Err(error) = self.check_mounted().await {
            return stream::iter([Err(error)]).boxed();
        }
        let this = self.clone();
        let object = move |listed: object_store::Result<ObjectMeta>| {
            let meta = listed.map_err(|error| this.failed(&error))?;
            let path = meta.location.as_ref();
            let name = path.strip_prefix(this.folder.as_ref()).unwrap_or(path).trim_start_matches('/').to_owned();
            Ok(Listed { name, len: meta.size, modified_ms: meta.last_modified.timestamp_millis() })
        };
        self.store.list(Some(&self.path(directory))).map(object).boxed()
    }

    /// Deletes objects, in batches where the provider has them. A missing object is no error.
    pub async fn delete_objects(&self, names: &[String]) -> Result<(), ExternalError> {
        let paths: Vec<_> = names.iter().map(|name| Ok(self.path(name))).collect();
        let mut deleted = self.store.delete_stream(stream::iter(paths).boxed());
        while let Some(result) = deleted.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed(&error)),
            }
        }
        Ok(())
    }
}
