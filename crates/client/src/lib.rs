//! A small HTTP/1.1 client of Entangle: requests signed with AWS Signature Version 4, the few S3 calls that
//! the command line needs, and the native routes under `/_entangle/v1/`.
//!
//! It is not an S3 SDK: it makes no retries beyond a connection that went stale. Request bodies are in memory,
//! except with [`Client::upload`]. It holds a pool of idle connections and may be cloned freely.
//!
//! [`Client::list`] and [`Client::create_multipart_upload`] begin listings and multipart uploads. For callers with their own
//! retries or transport, [`List`] and [`MultipartUpload`] build the same requests and read their responses without IO.
//!
//! [`Client::api`] offers the JSON routes with the types of the [`api`] crate. The methods of [`Client`] that take or
//! return `serde_json::Value` call the same routes without checking the response.

mod connection;
mod credentials;
mod encoding;
mod endpoint;
mod error;
mod groups;
mod health;
mod listing;
mod moves;
mod multipart;
mod native;
mod operate;
mod replication;
mod request;
mod s3;
mod seal;
mod sign;
mod snapshots;
mod tls;
mod typed;
mod watch;
pub mod xml;

pub use api;
pub use credentials::Credentials;
pub use endpoint::{Endpoint, EndpointError};
pub use error::{Error, Refused};
pub use listing::{Cursor, List, ListedObject, ListedPart, ListedUpload, Page};
pub use multipart::{MultipartUpload, Part};
pub use native::{AccessKey, AccessKeyRequest};
pub use request::{Client, Options, Payload, Request, Response, Upload};
pub use s3::Put;
pub use sign::{EncodedRequest, PRESIGN_EXPIRY_SECONDS_MAX, SignTime, Signer};
pub use tls::client_config;
pub use typed::{Api, Parsed};
pub use watch::{Heard, Watching};
