//! Files and directories that operators provide, and the limit on open files.
//!
//! Every crate reads such files through this one, so that all accept the same text encodings, key file permissions and
//! volume layouts.

mod descriptors;
mod text;
mod volume;

pub use descriptors::Descriptors;
pub use text::{TEXT_LEN_MAX, decode, read_text, read_text_from};
pub use volume::{can_create, is_empty, is_private, is_volume_entry};
