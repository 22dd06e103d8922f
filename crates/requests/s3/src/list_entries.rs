//! The XML of the entries in a page of ListObjects or ListObjectVersions. Building a thousand s3s structures and serializing them
//! would cost more than reading the page, and s3s cannot write versions and delete markers in one sequence.

use std::fmt::Write as _;

use catalog::query::{Listed, VersionEntry};
use catalog::rows::ObjectRow;
use quick_xml::escape::escape;
use s3s::dto::Owner;
use s3wire::elements::{ExtraElements, element};
use s3wire::request::dates;

use crate::{checksums, storage_class};

/// About the length of an entry with a short key.
const ENTRY_LEN: usize = 320;

/// The entries of one page, in the order in which they are added, followed by the common prefixes.
#[derive(Default)]
pub(crate) struct Entries {
    contents: String,
    prefixes: String,
    /// The `Owner` element of every object, or nothing.
    owner: String,
    count: usize,
}

impl Entries {
    pub(crate) fn new(max: usize, owner: Option<Owner>) -> Self {
        let owner = owner.map_or_else(String::new, |owner| {
            let fields = [("DisplayName", owner.display_name), ("ID", owner.id)];
            let fields = fields.into_iter().filter_map(|(name, text)| Some(element(name, &text?)));
            format!("<Owner>{}</Owner>", fields.collect::<String>())
        });
        Self { contents: String::with_capacity(max * (ENTRY_LEN + owner.len())), owner, ..Self::default() }
    }

    /// Adds an entry. `name` is its key or prefix in the encoding that the client asked for.
    pub(crate) fn push(&mut self, entry: &Listed<'_>, name: &str) {
        self.count += 1;
        match entry {
            Listed::Object(_, row) => self.push_row("Contents", &escape(name), row, &[]),
            Listed::Prefix(_) => {
                self.prefixes.extend(["<CommonPrefixes><Prefix>", &escape(name), "</Prefix></CommonPrefixes>"]);
            }
        }
    }

    /// Adds a version or a delete marker. `name` is as for [`Self::push`].
    pub(crate) fn push_version(&mut self, entry: &VersionEntry, name: &str) {
        self.count += 1;
        let tag = if entry.row.marker { "DeleteMarker" } else { "Version" };
        let (is_latest, id) = (if entry.is_latest { "true" } else { "false" }, entry.row.version_text());
        let version = ["<IsLatest>", is_latest, "</IsLatest><VersionId>", &id, "</VersionId>"];
        self.push_row(tag, &escape(name), &entry.row, &version);
    }

    /// The number of objects and common prefixes.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The entries, to be inserted before the end tag of the document.
    pub(crate) fn before(self, end_tag: &'static str) -> ExtraElements {
        ExtraElements::default().before(end_tag, [self.contents + &self.prefixes])
    }

    /// `last` is the XML that ends the entry.
    fn push_row(&mut self, tag: &str, key: &str, row: &ObjectRow, last: &[&str]) {
        let xml = &mut self.contents;
        xml.extend(["<", tag, ">"]);
        if let Some(checksum) = &row.checksum {
            xml.extend(["<ChecksumAlgorithm>", checksum.algorithm.name(), "</ChecksumAlgorithm>"]);
            xml.extend(["<ChecksumType>", checksums::kind_name(checksum.kind), "</ChecksumType>"]);
        }
        if !row.marker {
            xml.extend(["<ETag>\"", &row.etag(), "\"</ETag>"]);
        }
        let modified = dates::iso_bytes(row.modified_ms());
        xml.extend(["<Key>", key, "</Key><LastModified>"]);
        xml.extend([core::str::from_utf8(&modified).unwrap_or_default(), "</LastModified>", &self.owner]);
        if !row.marker {
            // Writing to a string cannot fail.
            let _ = write!(xml, "<Size>{}</Size>", row.len);
            xml.extend(["<StorageClass>", storage_class::name(row.attributes.storage_class), "</StorageClass>"]);
        }
        xml.extend(last.iter().copied().chain(["</", tag, ">"]));
    }
}
