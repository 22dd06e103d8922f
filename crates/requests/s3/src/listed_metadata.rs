//! MinIO's extension of listings: with `metadata=true`, every entry has the metadata and the tags of its object.

use access::{Action, RequestContext};
use catalog::rows::ObjectRow;
use http::Uri;
use percent_encoding::utf8_percent_encode;
use s3s::S3Result;
use s3wire::elements::{ExtraElements, element};
use s3wire::request::QUERY_ESCAPES;
use types::command::VersionSelector;

use crate::state::S3Api;

/// What a listing lists.
#[derive(Clone, Copy)]
pub(crate) enum Listing {
    Objects,
    Versions,
}

impl S3Api {
    /// The elements for the entries of a listing, if its query asks for them. The right to list does not include metadata or tags, so
    /// an entry has them only if the caller could read them with a request of their own.
    pub(crate) fn listed_metadata<'a>(
        &self,
        context: &RequestContext,
        uri: &Uri,
        listing: Listing,
        rows: impl Iterator<Item = (&'a str, &'a ObjectRow)>,
    ) -> S3Result<ExtraElements> {
        if !asks_for_metadata(uri) {
            return Ok(ExtraElements::default());
        }
        let mut listed = context.permission()?.clone();
        // The parameters of the listing must not satisfy a condition on reading.
        (listed.condition_values.prefix, listed.condition_values.delimiter) = (None, None);
        listed.condition_values.set("max-keys", None::<String>);
        let principal = self.authorizer.identities.principal(&listed.caller)?;
        let rules = self.authorizer.rules(&listed.bucket)?;
        let (end_tag, read, read_tags) = match listing {
            Listing::Objects => ("</Contents>", Action::GetObject, Action::GetObjectTagging),
            Listing::Versions => ("</Version>", Action::GetObjectVersion, Action::GetObjectVersionTagging),
        };
        let elements = rows.map(|(key, row)| {
            let version = if row.null { VersionSelector::Null } else { VersionSelector::Id(row.order) };
            let version = matches!(listing, Listing::Versions).then_some(version);
            let may = |action| {
                let permission = listed.to(action, &listed.bucket, key).of_version(version).at(listed.point.clone());
                self.authorizer.grants_for_row(&permission, &principal, rules.as_deref(), row)
            };
            // HeadObject shows the metadata of an SSE-C object only to a caller with its key.
            let metadata = (row.attributes.customer_key.is_none() && may(read)).then(|| metadata(row));
            let tags = (!row.attributes.tags.is_empty() && may(read_tags)).then(|| tags(row));
            metadata.into_iter().chain(tags).collect::<String>()
        });
        Ok(ExtraElements::default().before(end_tag, elements))
    }
}

pub(crate) fn asks_for_metadata(uri: &Uri) -> bool {
    uri.query().unwrap_or_default().split('&').any(|pair| pair == "metadata=true")
}

/// The name of each header is the name of its element.
fn metadata(row: &ObjectRow) -> String {
    let is_xml_name = |name: &str| name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    let headers = row.metadata.as_in_minio().filter(|(name, _)| is_xml_name(name));
    format!("<UserMetadata>{}</UserMetadata>", headers.map(|(name, value)| element(&name, value)).collect::<String>())
}

fn tags(row: &ObjectRow) -> String {
    let encode = |text| utf8_percent_encode(text, QUERY_ESCAPES);
    let pairs = row.attributes.tags.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value)));
    element("UserTags", &pairs.collect::<Vec<_>>().join("&"))
}
