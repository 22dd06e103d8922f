//! The XML of the entries in a page of ListObjects. It is written while the rows are read: building a thousand s3s structures and
//! serializing them would cost more than reading the page.

use std::fmt::Write as _;

use catalog::query::Listed;
use catalog::rows::ObjectRow;
use quick_xml::escape::escape;
use s3s::dto::Owner;
use s3wire::elements::{ExtraElements, element};
use s3wire::request::dates;

use crate::{checksums, storage_class};

/// About the length of an entry with a short key.
const ENTRY_LEN: usize = 320;

/// The `Contents` and `CommonPrefixes` elements of one page.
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
            Listed::Object(_, row) => self.push_object(&escape(name), row),
            Listed::Prefix(_) => {
                self.prefixes.extend(["<CommonPrefixes><Prefix>", &escape(name), "</Prefix></CommonPrefixes>"]);
            }
        }
    }

    /// The number of objects and common prefixes.
    pub(crate) fn count(&self) -> usize {
        self.count
    }

    /// The entries, to be inserted at the end of the document.
    pub(crate) fn into_elements(self) -> ExtraElements {
        ExtraElements::default().before("</ListBucketResult>", [self.contents + &self.prefixes])
    }

    fn push_object(&mut self, key: &str, row: &ObjectRow) {
        let xml = &mut self.contents;
        xml.push_str("<Contents>");
        if let Some(checksum) = &row.checksum {
            xml.extend(["<ChecksumAlgorithm>", checksum.algorithm.name(), "</ChecksumAlgorithm>"]);
            xml.extend(["<ChecksumType>", checksums::kind_name(checksum.kind), "</ChecksumType>"]);
        }
        let modified = dates::iso_bytes(row.modified_ms());
        xml.extend(["<ETag>\"", &row.etag(), "\"</ETag><Key>", key, "</Key><LastModified>"]);
        xml.extend([core::str::from_utf8(&modified).unwrap_or_default(), "</LastModified>", &self.owner]);
        // Writing to a string cannot fail.
        let _ = write!(xml, "<Size>{}</Size>", row.len);
        xml.extend(["<StorageClass>", storage_class::name(row.attributes.storage_class), "</StorageClass></Contents>"]);
    }
}
