//! The parts of the S3 wire protocol that members and stateless gateways share: request heads, bodies, errors and responses.
//!
//! The `s3s` crate routes requests and parses their XML. This crate prepares its input and completes its output. It also defines how
//! a gateway forwards a request to a member, and how the member delegates the body back. It makes no access decisions.

pub mod alias;
pub mod batch;
pub mod body;
pub mod delegation;
pub mod elements;
pub mod error;
pub mod error_fields;
pub mod forwarded;
pub mod groups;
pub mod host;
pub mod import;
pub mod limits;
pub mod names;
pub mod old_versions;
pub mod outcome;
pub mod request;
pub mod response;
pub mod signature;
pub mod summary;
pub mod transaction;
