//! Keys from quantum key distribution (QKD).
//!
//! QKD equipment hands out keys through the REST API of ETSI GS QKD 014. In its terms, a key server is a *key management
//! entity* (KME), and an application that uses keys is a *secure application entity* (SAE). [`client`] fetches keys from a
//! KME. [`kme`] is a KME for development and tests; its keys come from [`e91`], a simulation, and are not secret in any
//! physical sense.
//!
//! The crate knows nothing of the mesh that uses the keys.

pub mod client;
pub mod e91;
pub mod kme;

mod messages;
mod pem;
mod tls;

#[doc(hidden)]
pub use messages::fuzz_messages;
pub use messages::{Key, Status};
pub use pem::PemError;
