//! External vaults: buckets in S3, GCS and Azure, and shared directories. They hold *pieces*: encrypted copies or shards
//! of chunks. This module moves opaque bytes; the node encrypts and verifies them. Layout: `docs/internals/formats/vault.md`.

pub mod code;
mod connect;
mod identity;
mod name;
mod objects;
mod progress;
mod settings;
mod signer;
mod unfinished;

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use futures::stream::{BoxStream, StreamExt as _};
use object_store::path::Path;
use object_store::{GetOptions, ObjectStore, ObjectStoreExt as _, PutPayload};
use types::object::PlacementId;

pub use connect::Location;
pub use name::{PieceName, Shape};
pub use objects::Listed;
pub use progress::Progress;
pub use settings::Settings;
pub use signer::AwsSigner;

use crate::marker::MarkerError;

/// Characters of a provider's error text that are kept.
const REASON_CHARS_MAX: usize = 400;
/// The error codes of S3 and Azure for an object in an archive tier.
const ARCHIVED_CODES: [&str; 3] = ["InvalidObjectState", "BlobArchived", "BlobBeingRehydrated"];
/// Threads that may wait for one directory to respond.
const DIRECTORY_THREADS_MAX: usize = 16;

/// One cluster's folder in an external vault. Cheap to clone.
#[derive(Clone)]
pub struct External {
    store: Arc<dyn ObjectStore>,
    folder: Path,
    /// The root, if the vault is a directory.
    directory: Option<Arc<PathBuf>>,
    /// Permits for blocking work in that directory.
    threads: Arc<tokio::sync::Semaphore>,
    /// Values that must not appear in an error.
    secrets: Arc<[String]>,
}

/// Why a request to an external vault failed.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ExternalError {
    /// The object does not exist.
    #[error("the object does not exist")]
    Missing,
    /// The object does not hold the bytes that were written.
    #[error("it returned other bytes than were written")]
    Damaged,
    /// The provider has moved the object to a tier from which it cannot be read. Holds the provider's error code.
    #[error(
        "the provider has moved the object to an archive tier ({0}); remove the lifecycle rule that does this, and \
         restore the archived objects there"
    )]
    Archived(String),
    /// The URL, the endpoint or the credentials cannot be used.
    #[error("{0}")]
    Config(String),
    /// The provider rejected the credentials.
    #[error("access was denied; check the credentials and their permissions ({0})")]
    Denied(String),
    /// The storage at the vault's location is not known to be the vault.
    #[error("{0}; restore it, or run `entangle vault adopt` to use it as it is")]
    Unrecognised(MarkerError),
    /// The vault responds to small requests, and a transfer to it made no progress for so many seconds.
    #[error("a transfer made no progress for {0} s")]
    Stalled(u64),
    /// The service is down, full or throttling, or the request was otherwise refused.
    #[error("{0}")]
    Failed(String),
}

/// A piece and its length. The length is `None` for an unfinished write, which can be deleted but not read.
pub type ListedPiece = (PieceName, Option<u64>);

/// Which pieces to list.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Listing {
    /// All of them.
    All,
    /// Those whose placement ID begins with this byte.
    Prefix(u8),
    /// Those of one body.
    Body(PlacementId),
}

impl External {
    /// Stores a piece durably, replacing any piece of the same name.
    pub async fn put(&self, name: &PieceName, bytes: Bytes) -> Result<(), ExternalError> {
        self.put_at(&self.path(&name.to_string()), bytes).await
    }

    /// Reads a piece that must have `len` bytes, or a range of it.
    pub async fn get(&self, name: &PieceName, len: usize, range: Option<Range<usize>>) -> Result<Bytes, ExternalError> {
        self.get_at(&self.path(&name.to_string()), len, range).await
    }

    /// Whether a piece exists with `len` bytes. Transfers none of them.
    pub async fn has(&self, name: &PieceName, len: usize) -> Result<bool, ExternalError> {
        self.check_mounted().await?;
        match self.store.head(&self.path(&name.to_string())).await {
            Ok(meta) => Ok(meta.size == len as u64),
            Err(object_store::Error::NotFound { .. }) => Ok(false),
            Err(error) => Err(self.failed(&error)),
        }
    }

    /// Streams names and lengths of pieces, in no particular order. Foreign objects are skipped.
    pub fn list(&self, what: Listing) -> BoxStream<'static, Result<ListedPiece, ExternalError>> {
        let directory = match what {
            Listing::All => String::new(),
            Listing::Prefix(byte) => format!("{byte:02x}"),
            Listing::Body(id) => name::body_folder(id),
        };
        if let Some(root) = &self.directory {
            return self.list_directory(root, &directory);
        }
        let prefix = self.path(&directory);
        let this = self.clone();
        let piece = move |listed: object_store::Result<object_store::ObjectMeta>| match listed {
            Ok(meta) => {
                let rest = meta.location.as_ref().strip_prefix(this.folder.as_ref())?.strip_prefix('/')?;
                Some(Ok((PieceName::parse(rest)?, Some(meta.size))))
            }
            Err(error) => Some(Err(this.failed(&error))),
        };
        self.store.list(Some(&prefix)).filter_map(move |listed| std::future::ready(piece(listed))).boxed()
    }

    /// Deletes pieces and their unfinished writes, in batches where the provider has them. A missing piece is no error.
    pub async fn delete(&self, names: &[PieceName]) -> Result<(), ExternalError> {
        self.delete_objects(&names.iter().map(ToString::to_string).collect::<Vec<_>>()).await?;
        if self.is_directory() { self.clean_up_after(names).await } else { Ok(()) }
    }

    /// Writes a small test object that holds its own token.
    pub async fn put_probe(&self, token: &[u8; 16]) -> Result<(), ExternalError> {
        self.put_at(&self.probe(token), Bytes::copy_from_slice(token)).await
    }

    /// Reads a test object back.
    pub async fn check_probe(&self, token: &[u8; 16]) -> Result<(), ExternalError> {
        let found = self.get_at(&self.probe(token), token.len(), None).await?;
        if *found == *token { Ok(()) } else { Err(ExternalError::Damaged) }
    }

    /// Deletes a test object.
    pub async fn delete_probe(&self, token: &[u8; 16]) -> Result<(), ExternalError> {
        self.store.delete(&self.probe(token)).await.map_err(|error| self.failed(&error))
    }

    fn probe(&self, token: &[u8; 16]) -> Path {
        self.path(&format!("probes/{}", hex::encode(token)))
    }

    fn path(&self, relative: &str) -> Path {
        self.folder.parts().chain(Path::from(relative).parts()).collect()
    }

    async fn put_at(&self, path: &Path, bytes: Bytes) -> Result<(), ExternalError> {
        self.check_mounted().await?;
        if self.is_directory() {
            progress::note_file_transfer(bytes.len());
        }
        match self.store.put(path, PutPayload::from_bytes(bytes)).await {
            Ok(_) => Ok(()),
            Err(object_store::Error::NotFound { .. }) => {
                Err(ExternalError::Failed("its bucket or container does not exist".to_owned()))
            }
            Err(error) => Err(self.failed(&error)),
        }
    }

    async fn get_at(&self, path: &Path, len: usize, range: Option<Range<usize>>) -> Result<Bytes, ExternalError> {
        self.check_mounted().await?;
        let expected = range.as_ref().map_or(len, Range::len);
        let range = range.map(|range| (range.start as u64..range.end as u64).into());
        let got = self.store.get_opts(path, GetOptions { range, ..GetOptions::default() }).await;
        let got = got.map_err(|error| self.failed(&error))?;
        if got.meta.size != len as u64 {
            return Err(ExternalError::Damaged);
        }
        if self.is_directory() {
            progress::note_file_transfer(expected);
            return got.bytes().await.map_err(|error| self.failed(&error));
        }
        // The provider is not trusted to send only what it announced.
        let (mut body, mut bytes) = (got.into_stream(), BytesMut::with_capacity(expected));
        while let Some(piece) = body.next().await {
            let piece = piece.map_err(|error| self.failed(&error))?;
            if bytes.len() + piece.len() > expected {
                return Err(ExternalError::Damaged);
            }
            bytes.extend_from_slice(&piece);
        }
        if bytes.len() == expected { Ok(bytes.freeze()) } else { Err(ExternalError::Damaged) }
    }

    /// Without this check a directory that is gone would look empty, and the next write would create it again.
    async fn check_mounted(&self) -> Result<(), ExternalError> {
        if self.is_directory() { self.in_directory(|_, _| Ok(())).await } else { Ok(()) }
    }

    fn failed(&self, error: &object_store::Error) -> ExternalError {
        use object_store::Error::{NotFound, PermissionDenied, Unauthenticated};
        // `object_store` offers the provider's error document only as part of its text.
        let text = error.to_string();
        if let Some(code) = ARCHIVED_CODES.iter().find(|code| text.contains(&format!("<Code>{code}</Code>"))) {
            return ExternalError::Archived((*code).to_owned());
        }
        match error {
            NotFound { .. } => ExternalError::Missing,
            PermissionDenied { .. } | Unauthenticated { .. } => ExternalError::Denied(describe(error, &self.secrets)),
            _ => ExternalError::Failed(describe(error, &self.secrets)),
        }
    }
}

/// The error with its root cause, on one line, and without credentials or the query strings that may carry them.
fn describe(error: &dyn std::error::Error, secrets: &[String]) -> String {
    let mut text = error.to_string();
    if let Some(cause) = std::iter::successors(error.source(), |cause| cause.source()).last().map(ToString::to_string)
        && !text.contains(&cause)
    {
        text = format!("{cause}: {text}");
    }
    for secret in secrets {
        text = text.replace(secret, "[redacted]");
    }
    let without_query = |word| match str::split_once(word, '?') {
        Some((url, _)) if url.contains("://") => url,
        _ => word,
    };
    let line = text.split_whitespace().map(without_query).collect::<Vec<_>>().join(" ");
    line.chars().filter(|character| !character.is_control()).take(REASON_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_hold_no_credentials() {
        let error = std::io::Error::other("PUT https://a.example/c/x?sv=1&sig=abc failed:\n key hunter22 is wrong");
        assert_eq!(
            describe(&error, &["hunter22".to_owned()]),
            "PUT https://a.example/c/x failed: key [redacted] is wrong"
        );
    }
}
