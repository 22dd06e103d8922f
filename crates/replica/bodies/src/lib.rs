//! The bytes of objects: chunks, their encryption and erasure coding, and their transfer to and from external vaults.
//!
//! Members, stateless gateways and the recovery tools share this crate. It knows neither the catalog nor the members of a group,
//! so `node::blobs` decides where a chunk belongs, and tells a gateway in a [`grant`].

pub mod cache;
pub mod chunk;
pub mod connection;
pub mod direct;
pub mod grant;
pub mod hedge;
pub mod keys;
pub mod range;
pub mod shards;
pub use placement::survival;
pub mod task;
pub mod upkeep;
