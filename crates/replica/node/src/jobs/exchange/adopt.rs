//! Both sides of an adoption: a group sends its profile and its buckets to a restored root whose backup predates it.

use catalog::groups::exchange;
use types::groups::{Adoption, Founding, GroupOp, GroupRefusal, Report};
use types::state::ReadError;
use types::{Epoch, GroupId, Outcome, Refusal};

use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::net::groups::{Call, Failure};

/// Sends all pages. After a failure the next attempt starts over, and the root skips the buckets that it has.
pub(super) async fn send(group: &Group, report: &Report) -> Result<(), Failure> {
    let (founding, mut after) = (founding(group, report).map_err(Failure::declined)?, None);
    loop {
        let page = group.state.read_shared(|rows| exchange::adoption(rows, report, after.as_ref()));
        let page = page.map_err(Failure::declined)?;
        after = page.buckets.last().map(|item| item.subject.clone());
        let call = Call::Adopt(Box::new(page), founding.clone());
        match group.cluster.call(GroupId::ROOT, &call, CALL_TIMEOUT).await? {
            Outcome::Done if after.is_some() => {}
            // The refusal means that another member has finished first.
            Outcome::Done | Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => return Ok(()),
            refused => return Err(Failure::declined(format!("it does not adopt this group: {refused:?}"))),
        }
    }
}

/// In the root: records one page.
pub(super) async fn serve(
    group: &Group,
    page: Box<Adoption>,
    founding: Option<Box<Founding>>,
) -> Result<Outcome, Failure> {
    let (sender, founder, is_last) = (page.report.group, page.report.founder, page.buckets.is_empty());
    let outcome = group.writes.execute("", GroupOp::Adopt(page).into()).await.map_err(Failure::declined)?;
    if outcome != Outcome::Done {
        return Ok(outcome);
    }
    // Verifiers derive the group's policy from this entry of the root's ledger.
    if let Some(founding) = founding.filter(|own| (own.group, own.founder.member.replica) == (sender, founder)) {
        group.writes.execute("", GroupOp::Found(*founding).into()).await.map_err(Failure::declined)?;
    }
    if is_last {
        tracing::info!(group = %sender, "adopted a group that was added after the root's backup");
    }
    Ok(outcome)
}

/// `None` if the group was restored and has grown since: its state does not say in which epoch the founder was alone.
fn founding(group: &Group, report: &Report) -> Result<Option<Box<Founding>>, ReadError> {
    let epoch = match &report.members[..] {
        _ if group.identity.is_founder(report.founder) => Epoch(1),
        [only] if only.member.replica == report.founder => report.epoch,
        _ => return Ok(None),
    };
    let founder = group.members.nodes()?.into_iter().find(|row| row.node.member.replica == report.founder);
    Ok(founder.map(|row| Box::new(Founding { group: report.group, founder: row.node, epoch })))
}
