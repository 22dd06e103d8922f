//! The manifest of a sealed bucket snapshot, for its export.

use async_recursion::async_recursion as boxed;
use catalog::history;
use types::history::HistoryRefusal;

use super::Node;
use crate::error::{HistoryError, WriteError};
use crate::host::lifetime::blocking;
use crate::jobs::seal::Scan;

impl Node {
    /// The next lines of a sealed snapshot's manifest, about 1 MiB, for the keys above `after`. Empty at the end. The caller has
    /// caught up with the shared state.
    #[boxed]
    pub async fn manifest_page(&self, bucket: &str, name: &str, after: String) -> Result<String, HistoryError> {
        let (group, bucket, name) = (self.group().clone(), bucket.to_owned(), name.to_owned());
        let work = move || -> Result<String, HistoryError> {
            let view = group.state.view();
            let refused = |refusal: HistoryRefusal| HistoryError::Refused(refusal.into());
            let row = history::snapshot(&view, &bucket, &name)?;
            let row = row.ok_or_else(|| refused(HistoryRefusal::NoSuchSnapshot))?;
            let seal = row.seal.ok_or_else(|| refused(HistoryRefusal::NoSuchSeal))?;
            let (scan, mut lines) = (Scan { bucket, position: row.position, salt: seal.salt }, String::new());
            scan.page(&view, &group, &after, |line| lines.extend([line, "\n"]))?;
            Ok(lines)
        };
        blocking(work).await.map_err(|_| WriteError::Stopping)?
    }
}
