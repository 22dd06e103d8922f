//! Seals bucket snapshots: every member computes the leaves of a snapshot from its own state, and attests their root
//! (`docs/internals/formats/snapshot.md`). The job keeps no state, so a member that restarts scans again.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use catalog::rows::{BodyAt, ObjectRow, Seal, SnapshotRow};
use catalog::{history, query};
use ledger::snapshot::{CustomerCheck, Leaf, Part, Tree, leaf_salt};
use tokio::runtime::Handle;
use tokio::time::Instant;
use types::history::{Attest, Change, Contents};
use types::object::{Salt, SealedKey};
use types::state::{ReadError, StateRead};
use types::{OrderKey, Outcome};

use super::background::AtWork;
use super::job::{Job, JobError, Next, Schedule, Step};
use super::{kms_keys, runner};
use crate::error::HistoryError;
use crate::group::handle::Group;
use crate::group::write::accept::{Wait, WriteRequest};
use crate::host::lifetime::blocking;
use crate::host::progress;

const CHECK_EVERY: Duration = Duration::from_millis(500);
/// A seal that failed does not hold up the others meanwhile.
const RETRY_AFTER: Duration = Duration::from_secs(10);
/// Bytes after which a page of leaves ends. A scan holds a view of the state, and delays a shutdown, for one page only.
const PAGE_LEN: usize = 1024 * 1024;

/// A snapshot whose leaves are computed.
#[derive(Clone)]
pub(crate) struct Scan {
    pub(crate) bucket: String,
    pub(crate) position: OrderKey,
    pub(crate) salt: [u8; 32],
}

pub(super) fn spawn(group: &Arc<Group>) {
    runner::start(group, "snapshot-seal", Schedule::every(CHECK_EVERY), Sealing::default);
}

#[derive(Default)]
struct Sealing {
    failed: BTreeMap<OrderKey, Instant>,
}

impl Job for Sealing {
    async fn step(&mut self, group: &AtWork) -> Step {
        self.failed.retain(|_, at| at.elapsed() < RETRY_AFTER);
        let mut step = Ok(if self.failed.is_empty() { Next::Done } else { Next::NotDue });
        for (bucket, name, SnapshotRow { position, seal, .. }) in
            group.state.read(|rows| history::pending_seals(rows))?
        {
            group.readiness.check()?;
            let Some(seal) = seal.filter(|seal| !self.failed.contains_key(&seal.id)) else { continue };
            let scan = Scan { bucket, position, salt: seal.salt };
            if let Err(error) = attest(group, &scan, &name, &seal).await {
                self.failed.insert(seal.id, Instant::now());
                step = Err(JobError { text: format!("snapshot {name} of {}: {}", scan.bucket, error.text), ..error });
            }
        }
        step
    }
}

async fn attest(group: &AtWork, scan: &Scan, name: &str, seal: &Seal) -> Result<(), JobError> {
    let (member, members) = (group.identity.replica, group.members.current().members.clone());
    if !members.contains(&member) {
        return Ok(());
    }
    let of = |member| seal.attestations.iter().find(|(other, _)| *other == member).map(|(_, contents)| *contents);
    let contents = match of(member) {
        None => match contents(group, scan, name, seal.id).await? {
            Some(contents) => contents,
            None => return Ok(()),
        },
        // After a removal, earlier attestations can be a majority that no command has counted yet.
        Some(own) if members.iter().filter(|other| of(**other) == Some(own)).count() > members.len() / 2 => own,
        Some(_) => return Ok(()),
    };
    let mut members = group.members.current().members.clone();
    members.sort_unstable();
    let op =
        Change::Attest(Attest { name: name.to_owned(), seal: seal.id, member, members, contents }).of(&scan.bucket);
    let request = WriteRequest { principal: String::new(), request: None, op, wait: Wait::Commit, judged: Vec::new() };
    match group.writes.write(request).await?.outcome {
        Outcome::Refused(refusal) if is_pending(group, scan, name, seal.id)? => {
            Err(JobError::failed(format!("the attestation was refused: {refusal:?}")))
        }
        _ => Ok(()),
    }
}

/// Scans the whole snapshot. `None` if the seal was completed or removed meanwhile.
async fn contents(group: &AtWork, scan: &Scan, name: &str, id: OrderKey) -> Result<Option<Contents>, JobError> {
    let (scan, mut tree, mut after) = (Arc::new(scan.clone()), Tree::default(), String::new());
    loop {
        group.host.advance()?;
        let (group, scan) = (group.clone(), scan.clone());
        if !is_pending(&group, &scan, name, id)? {
            return Ok(None);
        }
        let work = move || {
            let view = group.state.view();
            let next = scan.page(&view, &group, &after, |line| tree.push(line.as_bytes()));
            (tree, next)
        };
        let next;
        (tree, next) = blocking(work).await?;
        match next? {
            Some(next) => after = next,
            None => return Ok(Some(Contents { count: tree.count(), root: tree.root() })),
        }
    }
}

fn is_pending(group: &Group, scan: &Scan, name: &str, id: OrderKey) -> Result<bool, ReadError> {
    let row = group.state.read(|rows| history::snapshot(rows, &scan.bucket, name))?;
    Ok(row.and_then(|row| row.seal).is_some_and(|seal| seal.id == id && seal.proof.is_none()))
}

impl Scan {
    /// Visits one page of leaves, for the keys above `after`. Returns the last key if there may be more. Blocks.
    pub(crate) fn page(
        &self,
        state: &dyn StateRead,
        group: &Group,
        after: &str,
        mut visit: impl FnMut(&str),
    ) -> Result<Option<String>, HistoryError> {
        let (mut len, mut result) = (0, Ok(None));
        let after = Some(after).filter(|after| !after.is_empty());
        history::each_object_at(state, &self.bucket, self.position, after, |key, row| {
            // Each leaf may need a call to the key service.
            progress::advance();
            match self.leaf(state, group, key, &row) {
                Ok(leaf) => {
                    let line = leaf.to_line();
                    visit(&line);
                    len += line.len();
                    if len < PAGE_LEN {
                        return ControlFlow::Continue(());
                    }
                    result = Ok(Some(leaf.key));
                }
                Err(error) => result = Err(error),
            }
            ControlFlow::Break(())
        })?;
        result
    }

    fn leaf(&self, state: &dyn StateRead, group: &Group, key: &str, row: &ObjectRow) -> Result<Leaf, HistoryError> {
        let unwrap = |envelope| Handle::current().block_on(kms_keys::data_key(group, envelope));
        let data_key = row.attributes.kms.as_deref().map(unwrap).transpose()?;
        let part = |len: u64, digest: &[u8; 32], sealed: Option<&SealedKey>, salt: Option<Salt>| {
            let unlocked = data_key.as_ref().zip(sealed).map(|(data_key, sealed)| data_key.unlock(sealed));
            let open = |sealed| group.host.keys.cluster.open_body_key(sealed, digest);
            let opened = unlocked.as_ref().or(sealed).map(open).transpose();
            let opened =
                opened.map_err(|error| ReadError(format!("an object of a snapshot is unreadable: {error}")))?;
            Ok::<_, ReadError>(Part {
                len,
                body_key: opened.map(|key| *key.bytes()),
                customer_salt: salt.map(|salt| salt.0),
            })
        };
        let customer = row.attributes.customer_key.as_deref();
        let parts = match row.body {
            BodyAt::Parts(holder) => query::part_rows(state, holder)?
                .iter()
                .map(|(_, row)| part(row.len, &row.digest, row.sealed_key.as_ref(), row.salt))
                .collect::<Result<_, ReadError>>()?,
            _ => vec![part(row.len, &row.digest, row.sealed_key.as_ref(), customer.map(|check| check.salt))?],
        };
        Ok(Leaf {
            salt: leaf_salt(&self.salt, key),
            order: row.order.to_bytes(),
            digest: row.digest,
            parts,
            customer: customer.map(|check| CustomerCheck { salt: check.salt.0, check: check.check }),
            key: key.to_owned(),
        })
    }
}
