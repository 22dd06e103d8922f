//! What a running member serves to an online backup (`docs/internals/formats/repository.md`). The public modules define what it shares with its
//! client, `recovery::repository`.

pub mod protocol;
mod repair;
pub mod segments;
mod sessions;
pub mod snapshot;

pub use sessions::ExportError;
pub(crate) use sessions::Exports;

pub use crate::host::cipher;
