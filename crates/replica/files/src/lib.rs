//! Files and directories that operators provide, locks, atomic replacement, and the limit on open files.
//!
//! Every crate reads such files through this one, so that all accept the same text encodings, forms of credentials and
//! certificates, key file permissions and volume layouts.

pub mod credentials;
mod descriptors;
mod lock;
pub mod pem;
mod replace;
pub mod sealed;
mod text;
mod volume;

pub use descriptors::Descriptors;
pub use lock::{FileLock, try_lock};
pub use replace::{Readers, replace, sync_parent, write_durably, write_private};
pub use text::{TEXT_LEN_MAX, decode, read_text, read_text_from};
pub use volume::{can_create, is_empty, is_private, is_volume_entry};
