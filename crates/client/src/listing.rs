//! Listings of objects, versions, multipart uploads and parts, one page per request.

use std::str::FromStr;

use http::Method;
use percent_encoding::percent_decode_str;

use crate::xml::Element;
use crate::{Client, Error, MultipartUpload, Part, Request};

impl Client {
    /// Reads one page. Pass [`Page::next`] to [`List::after`] for the following one.
    pub async fn list<T>(&self, list: &List<T>) -> Result<Page<T>, Error> {
        list.parse(&self.s3_document(list.request()).await?.1)
    }
}

/// The query for a page with entries of type `T`. Keys are listed with `encoding-type=url` and decoded, so they may contain
/// characters that XML cannot.
#[derive(Clone, Debug)]
#[must_use]
pub struct List<T> {
    bucket: String,
    request: Request,
    after: Cursor,
    names: &'static Names,
    read_entry: fn(Element, &Context<'_>) -> Result<T, Error>,
}

/// One page of a listing. It may be empty without being the last.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Page<T> {
    /// In the order of the response. Some servers, Entangle among them, list a page's delete markers apart from its versions.
    pub entries: Vec<T>,
    /// The common prefixes; see [`List::delimiter`].
    pub prefixes: Vec<String>,
    /// `None` only if the server has stated that the listing is complete.
    pub next: Option<Cursor>,
}

/// A position in a listing. The default is the start.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Cursor {
    /// A continuation token for objects, a key for versions and uploads, or a part number.
    pub marker: String,
    /// The version ID or upload ID within that key. Without it, the listing continues at the next key.
    pub id: Option<String>,
}

/// An object, a version or a delete marker.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ListedObject {
    /// The decoded key.
    pub key: String,
    /// `None` in a listing of objects. A version that was written without versioning has the ID `null`.
    pub version_id: Option<String>,
    /// Whether a listing of versions marks it as the current one.
    pub is_latest: bool,
    /// Whether it is a delete marker.
    pub is_delete_marker: bool,
    /// An RFC 3339 date, as the server wrote it.
    pub last_modified: String,
    /// In bytes; 0 for a delete marker.
    pub size: u64,
    /// With its quotes. `None` for a delete marker, or if the server lists none.
    pub etag: Option<String>,
    /// The whole entry, for other fields and for a server's extensions.
    pub xml: Element,
}

/// A multipart upload that is neither completed nor aborted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ListedUpload {
    /// The upload, to resume or abort it.
    pub upload: MultipartUpload,
    /// The whole entry, for fields such as `Initiated`.
    pub xml: Element,
}

/// A stored part of a multipart upload.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ListedPart {
    /// The part, to complete the upload with it.
    pub part: Part,
    /// The whole entry, for fields such as `Size`.
    pub xml: Element,
}

impl List<ListedObject> {
    /// ListObjectsV2: the current objects.
    pub fn objects(bucket: &str) -> Self {
        Self::new(bucket, bucket_request(bucket).query("list-type", "2"), &OBJECTS, read_object)
    }

    /// ListObjectVersions: all versions and delete markers.
    pub fn versions(bucket: &str) -> Self {
        Self::new(bucket, bucket_request(bucket).query("versions", ""), &VERSIONS, read_object)
    }
}

impl List<ListedUpload> {
    /// ListMultipartUploads.
    pub fn uploads(bucket: &str) -> Self {
        Self::new(bucket, bucket_request(bucket).query("uploads", ""), &UPLOADS, |xml, context| {
            let upload = MultipartUpload::new(context.bucket, &context.key(&xml, "Key")?, xml.required("UploadId")?);
            Ok(ListedUpload { upload, xml })
        })
    }
}

impl List<ListedPart> {
    /// ListParts. It takes no prefix and no delimiter.
    pub fn parts(upload: &MultipartUpload) -> Self {
        Self::new(&upload.bucket, upload.request(Method::GET), &PARTS, |xml, _| {
            Ok(ListedPart { part: Part::new(number(&xml, "PartNumber")?, xml.required("ETag")?), xml })
        })
    }
}

impl<T> List<T> {
    /// Lists only keys that start with `prefix`.
    pub fn prefix(self, prefix: &str) -> Self {
        self.query("prefix", prefix)
    }

    /// Groups keys that contain `delimiter` after the prefix into [`Page::prefixes`].
    pub fn delimiter(self, delimiter: &str) -> Self {
        self.query("delimiter", delimiter)
    }

    /// Limits the length of a page. Servers have a limit of their own, usually 1,000.
    pub fn page_len(self, len: usize) -> Self {
        let name = self.names.page_len;
        self.query(name, &len.to_string())
    }

    /// Continues after this position.
    pub fn after(self, after: Cursor) -> Self {
        Self { after, ..self }
    }

    /// Sets another query parameter, such as `start-after`.
    pub fn query(mut self, name: &str, value: &str) -> Self {
        self.request.query.retain(|(other, _)| other != name);
        Self { request: self.request.query(name, value), ..self }
    }

    /// The request, for a caller that sends it itself.
    #[must_use]
    pub fn request(&self) -> Request {
        let mut request = self.request.clone();
        if !self.after.marker.is_empty() {
            request = request.query(self.names.marker.0, &self.after.marker);
        }
        match self.names.id.zip(self.after.id.as_ref()) {
            Some(((parameter, _), id)) => request.query(parameter, id),
            None => request,
        }
    }

    /// Reads the body of a successful response to [`List::request`]. Fails with [`Error::Unexpected`] unless the page either
    /// states that it is the last or gives a new position, so that a proxy's page never passes for an empty bucket.
    pub fn parse(&self, body: &[u8]) -> Result<Page<T>, Error> {
        self.read(Element::parse(body)?)
    }

    /// [`List::parse`] for a document that is already parsed.
    pub fn read(&self, root: Element) -> Result<Page<T>, Error> {
        let context = Context { bucket: &self.bucket, is_encoded: root.value("EncodingType") == Some("url") };
        let next = match (root.required("IsTruncated")?, self.names.id) {
            ("false", _) => None,
            (_, Some((_, id))) => {
                Some(Cursor { marker: context.key(&root, self.names.marker.1)?, id: root.value(id).map(str::to_owned) })
            }
            (_, None) => Some(Cursor { marker: root.required(self.names.marker.1)?.to_owned(), id: None }),
        };
        if next.as_ref() == Some(&self.after) {
            return Err(Error::Unexpected("the listing does not advance".to_owned()));
        }
        let mut page = Page { entries: Vec::new(), prefixes: Vec::new(), next };
        for child in root.children {
            if self.names.entries.contains(&child.name.as_str()) {
                page.entries.push((self.read_entry)(child, &context)?);
            } else if child.name == "CommonPrefixes" && child.value("Prefix").is_some() {
                page.prefixes.push(context.key(&child, "Prefix")?);
            }
        }
        Ok(page)
    }

    fn new(
        bucket: &str,
        request: Request,
        names: &'static Names,
        read_entry: fn(Element, &Context<'_>) -> Result<T, Error>,
    ) -> Self {
        Self { bucket: bucket.to_owned(), request, after: Cursor::default(), names, read_entry }
    }
}

/// The names in which the listings differ. A pair is a query parameter and the element with its next value.
#[derive(Debug)]
struct Names {
    entries: &'static [&'static str],
    page_len: &'static str,
    marker: (&'static str, &'static str),
    /// Only where the marker is a key.
    id: Option<(&'static str, &'static str)>,
}

const OBJECTS: Names = Names { marker: ("continuation-token", "NextContinuationToken"), id: None, ..VERSIONS };
const VERSIONS: Names = Names {
    // A server that ignores `?versions` returns `Contents`, which must not pass for an empty page.
    entries: &["Contents", "Version", "DeleteMarker"],
    page_len: "max-keys",
    marker: ("key-marker", "NextKeyMarker"),
    id: Some(("version-id-marker", "NextVersionIdMarker")),
};
const UPLOADS: Names = Names {
    entries: &["Upload"],
    page_len: "max-uploads",
    id: Some(("upload-id-marker", "NextUploadIdMarker")),
    ..VERSIONS
};
const PARTS: Names = Names {
    entries: &["Part"],
    page_len: "max-parts",
    marker: ("part-number-marker", "NextPartNumberMarker"),
    id: None,
};

/// What the entries of a page share.
struct Context<'a> {
    bucket: &'a str,
    /// Some servers ignore `encoding-type`. A `%` or `+` in their keys is literal.
    is_encoded: bool,
}

impl Context<'_> {
    fn key(&self, parent: &Element, name: &str) -> Result<String, Error> {
        let text = parent.required(name)?;
        if !self.is_encoded {
            return Ok(text.to_owned());
        }
        String::from_utf8(percent_decode_str(&text.replace('+', " ")).collect())
            .map_err(|_| Error::Unexpected(format!("{text} is not UTF-8")))
    }
}

fn bucket_request(bucket: &str) -> Request {
    Request::new(Method::GET, format!("/{bucket}")).query("encoding-type", "url")
}

fn read_object(xml: Element, context: &Context<'_>) -> Result<ListedObject, Error> {
    let is_delete_marker = xml.name == "DeleteMarker";
    Ok(ListedObject {
        key: context.key(&xml, "Key")?,
        version_id: xml.value("VersionId").map(str::to_owned),
        is_latest: xml.value("IsLatest") == Some("true"),
        is_delete_marker,
        last_modified: xml.required("LastModified")?.to_owned(),
        size: if is_delete_marker { 0 } else { number(&xml, "Size")? },
        etag: xml.value("ETag").filter(|_| !is_delete_marker).map(str::to_owned),
        xml,
    })
}

fn number<N: FromStr>(parent: &Element, name: &str) -> Result<N, Error> {
    parent.required(name)?.parse().map_err(|_| Error::Unexpected(format!("<{name}> is not a number")))
}
