//! Storage classes. All objects are stored alike; a class whose objects can be read at once is kept as a label.

use http::{HeaderMap, StatusCode};
use s3s::{S3Result, s3_error};
use s3wire::error::custom;
use s3wire::error_fields::ErrorFields as _;
use s3wire::request::find;
use types::attributes::StorageClass;

const CLASSES: [StorageClass; 6] = [
    StorageClass::Standard,
    StorageClass::ReducedRedundancy,
    StorageClass::StandardIa,
    StorageClass::OnezoneIa,
    StorageClass::IntelligentTiering,
    StorageClass::GlacierIr,
];

/// The class that a request asks for.
pub(crate) fn of_headers(headers: &HeaderMap) -> S3Result<StorageClass> {
    let Some(requested) = find(headers, "x-amz-storage-class") else { return Ok(StorageClass::Standard) };
    if requested == "GLACIER" || requested == "DEEP_ARCHIVE" {
        return Err(s3_error!(
            NotImplemented,
            "Storage classes whose objects must be restored are not implemented; use STANDARD, and `entangle bucket placement` for cheaper storage."
        ));
    }
    CLASSES.into_iter().find(|class| requested == name(*class)).ok_or_else(|| {
        custom("InvalidStorageClass", StatusCode::BAD_REQUEST, "The storage class you specified is not valid")
            .field("StorageClassRequested", String::from_utf8_lossy(requested.as_bytes()))
    })
}

/// The class as documents show it.
pub(crate) fn listed<T: From<String>>(class: StorageClass) -> T {
    name(class).to_owned().into()
}

/// The class as the header of a read shows it: `STANDARD` is left out.
pub(crate) fn shown(class: StorageClass) -> Option<&'static str> {
    (class != StorageClass::Standard).then(|| name(class))
}

pub(crate) fn name(class: StorageClass) -> &'static str {
    match class {
        StorageClass::Standard => "STANDARD",
        StorageClass::ReducedRedundancy => "REDUCED_REDUNDANCY",
        StorageClass::StandardIa => "STANDARD_IA",
        StorageClass::OnezoneIa => "ONEZONE_IA",
        StorageClass::IntelligentTiering => "INTELLIGENT_TIERING",
        StorageClass::GlacierIr => "GLACIER_IR",
    }
}
