//! Bucket configuration documents, which are stored as S3 XML.

use bytes::Bytes;
use s3s::xml::{DeError, Deserialize, Deserializer, Serialize, Serializer};
use s3s::{S3Result, s3_error};
use types::attributes::Document;

/// Serializes a configuration for storage.
pub fn write(configuration: &impl Serialize) -> S3Result<Document> {
    let mut text = Vec::new();
    configuration.serialize(&mut Serializer::new(&mut text)).map_err(|error| s3_error!(error, InternalError))?;
    Ok(Document(Bytes::from(text)))
}

/// Parses a stored document.
pub fn read<T: for<'xml> Deserialize<'xml>>(text: &[u8]) -> Result<T, DeError> {
    let mut deserializer = Deserializer::new(text);
    let configuration = T::deserialize(&mut deserializer)?;
    deserializer.expect_eof()?;
    Ok(configuration)
}
