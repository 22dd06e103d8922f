//! A witness of logs, as C2SP `tlog-witness` describes it: it remembers the last head that it has cosigned of each log that it knows, and
//! cosigns another one only with the proof that it continues that one. So whoever asks for its signature sees the same log as everybody
//! else who does.
//!
//! Here is its folder and its judgement; `gateway` puts them on a port. What it writes and answers: `docs/internals/formats/witness.md`.

mod folder;
mod logs;
mod refusal;
mod witness;

pub use folder::{Folder, FolderError};
pub use refusal::Refusal;
pub use witness::{Signers, Witness};
