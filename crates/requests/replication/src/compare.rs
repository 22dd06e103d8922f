//! Finds out whether an object in the copy differs from its source. The copy has no mark of ours, so this uses what any store shows.

use std::fmt;
use std::sync::Arc;

use bytes::{Buf as _, Bytes};
use futures::TryStreamExt as _;
use http::Method;
use md5::{Digest as _, Md5};
use node::CachedObject;

use crate::failure::Failure;
use crate::headers;
use crate::parts::Plan;
use crate::source::{Source, superseded};
use crate::store::{Head, Remote};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Difference {
    Missing,
    Content,
    Header(String),
    Tags,
    /// Only the copy has the object.
    Extra,
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Missing => f.write_str("the copy lacks it"),
            Self::Content => f.write_str("its bytes differ"),
            Self::Header(name) => write!(f, "its header {name} differs"),
            Self::Tags => f.write_str("its tags differ"),
            Self::Extra => f.write_str("only the copy has it"),
        }
    }
}

/// What shows that the bytes are equal.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Evidence {
    /// An equal ETag. Otherwise they count as different.
    ETag,
    /// An equal ETag, or else the bytes themselves. Other parts or the store's encryption give equal bytes another ETag.
    ETagOrBytes,
    Bytes,
}

pub(crate) async fn has_same_bytes(
    source: &Source,
    remote: &Remote,
    (object, copy): (&CachedObject, &Head),
    evidence: Evidence,
) -> Result<bool, Failure> {
    let row = &object.row;
    if copy.len.is_some_and(|len| len != row.len) {
        return Ok(false);
    }
    // An imported version shows the ETag of its former store.
    let has_etag =
        [row.etag(), etag_of(row.md5, row.parts.into())].iter().any(|it| it.eq_ignore_ascii_case(&copy.etag));
    if copy.len == Some(0) || (has_etag && evidence != Evidence::Bytes) {
        return Ok(true);
    }
    if evidence == Evidence::ETag {
        return Ok(false);
    }
    let object = source.load(object).await?;
    if object.row.order != row.order {
        return Err(superseded());
    }
    Ok((evidence != Evidence::Bytes && has_etag_of_new_parts(source, &object, &copy.etag).await?)
        || Box::pin(reads_equal(source, remote, &object)).await?)
}

/// For a copy with the same bytes.
pub(crate) async fn other_difference(
    remote: &Remote,
    (object, copy): (&CachedObject, &Head),
) -> Result<Option<Difference>, Failure> {
    // SeaweedFS makes a directory of such an object, with headers of its own.
    if object.row.len == 0
        && object.key.ends_with('/')
        && crate::store::text(&copy.headers, "server").starts_with("SeaweedFS")
    {
        return Ok(None);
    }
    if let Some(name) = headers::difference(&object.row.metadata, &copy.headers) {
        return Ok(Some(Difference::Header(name)));
    }
    let has_other_tags = remote.store.has_tags && remote.tags(&object.key).await? != object.row.attributes.tags;
    Ok(has_other_tags.then_some(Difference::Tags))
}

/// Whether the copy has the ETag that the object gets when it is cut anew. Reading the source is cheaper than a download.
async fn has_etag_of_new_parts(source: &Source, object: &Arc<CachedObject>, etag: &str) -> Result<bool, Failure> {
    let parts = etag.split_once('-').map_or(Some(0), |(_, parts)| parts.parse::<usize>().ok());
    let expected = match source.plan(&object.row)? {
        Plan::Whole(piece) if parts == Some(0) => etag_of(source.md5(object, &piece).await?, 0),
        Plan::Parts(pieces) if parts == Some(pieces.len()) => {
            let mut hash = Md5::new();
            for piece in &pieces {
                hash.update(source.md5(object, piece).await?);
            }
            etag_of(hash.finalize().into(), pieces.len())
        }
        _ => return Ok(false),
    };
    Ok(expected.eq_ignore_ascii_case(etag))
}

/// It ends at the first difference, which is usually in the first bytes.
async fn reads_equal(source: &Source, remote: &Remote, object: &Arc<CachedObject>) -> Result<bool, Failure> {
    let pass = remote.enter().await;
    let _memory = source.reserve(object.row.len).await?;
    let request = pass.prepare(remote.request(Method::GET, &object.key)).await?;
    let mut response = match pass.note(remote.store.client.send_ok(request).await) {
        Err(failure) if failure.is_absent() => return Ok(false),
        response => response?,
    };
    let (mut body, mut ours) = (source.node.body(object, 0..object.row.len), Bytes::new());
    while let Some(mut theirs) = response.chunk().await? {
        while !theirs.is_empty() {
            if ours.is_empty() {
                let Some(next) = body.try_next().await? else { return Ok(false) };
                ours = next;
            }
            let len = ours.len().min(theirs.len());
            if ours[..len] != theirs[..len] {
                return Ok(false);
            }
            ours.advance(len);
            theirs.advance(len);
        }
    }
    Ok(ours.is_empty() && body.try_next().await?.is_none_or(|rest| rest.is_empty()))
}

fn etag_of(md5: [u8; 16], parts: usize) -> String {
    let hash = hex::encode(md5);
    if parts == 0 { hash } else { format!("{hash}-{parts}") }
}
