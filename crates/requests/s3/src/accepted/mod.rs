//! The headers and query parameters that a request may have. Whatever else could ask for an S3 feature is refused, so that a feature
//! which AWS adds later is never ignored. `s3wire::request::xml` does the same for documents.
//!
//! `tests/clients/model` compares these rules with the model of the AWS SDKs.

pub(crate) mod headers;
pub(crate) mod parameters;
