//! Both sides of the pages in which a group sends its profile and its copied rows to a restored root.

use catalog::groups::{exchange, recovery};
use types::groups::{Adoption, Founding, GroupInfo, GroupOp, GroupRefusal, Report, Subject};
use types::state::ReadError;
use types::{Epoch, GroupId, Outcome, Refusal};

use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::net::groups::{Call, Failure};

/// Sends all pages. After a failure the next attempt starts over, and the root skips the rows that it has. A root below cluster
/// version 9 takes no offer, and gets only the buckets.
pub(super) async fn send(group: &Group, report: &Report, is_offer: bool) -> Result<(), Failure> {
    let (founding, mut after) = (founding(group, report).map_err(Failure::declined)?, None);
    loop {
        let page = group.state.read_shared(|rows| {
            if is_offer {
                recovery::offer(rows, report, after.as_ref())
            } else {
                exchange::adoption(rows, report, after.as_ref())
            }
        });
        let page = page.map_err(Failure::declined)?;
        let next = recovery::continues_after(&page);
        let others = (is_offer && after.is_none()).then(|| group.cluster.other_groups());
        let call = Call::Adopt(Box::new(page), founding.clone(), others);
        match group.cluster.call(GroupId::ROOT, &call, CALL_TIMEOUT).await? {
            Outcome::Progress(_) => {}
            Outcome::Done if next.is_some() => after = next,
            // The refusal means that another member has finished first.
            Outcome::Done | Outcome::Refused(Refusal::Group(GroupRefusal::OutOfOrder)) => return Ok(()),
            refused => return Err(Failure::declined(format!("it does not take the rows of this group: {refused:?}"))),
        }
    }
}

/// In a root that waits: also waits for those of the sender's `others` that it does not know.
pub(super) async fn await_unknown(group: &Group, page: &Adoption, others: Vec<GroupInfo>) -> Result<(), Failure> {
    if others.is_empty() {
        return Ok(());
    }
    group.cluster.catch_up().await.map_err(Failure::declined)?;
    let rejoin = group.state.read_shared(|rows| recovery::await_unknown(rows, &page.report, others.clone()));
    let Some(rejoin) = rejoin.map_err(Failure::declined)? else { return Ok(()) };
    match group.writes.execute("", rejoin.into()).await.map_err(Failure::declined)? {
        Outcome::Done => Ok(()),
        refused => Err(Failure::declined(format!("it cannot record the groups that the sender knows: {refused:?}"))),
    }
}

/// In the root: records one page.
pub(super) async fn serve(
    group: &Group,
    mut page: Box<Adoption>,
    founding: Option<Box<Founding>>,
) -> Result<Outcome, Failure> {
    let (sender, founder) = (page.report.group, page.report.founder);
    let is_last = recovery::continues_after(&page).is_none();
    let has_target = page.items.iter().any(|item| matches!(item.subject, Subject::Target(_)));
    if let Some(offer) = page.offer.as_mut().filter(|_| has_target) {
        offer.ledger_end = group.watchers.end().await.map_err(Failure::declined)?;
    }
    let known = group.state.read_shared(|rows| catalog::groups::group(rows, sender)).map_err(Failure::declined)?;
    let founding = founding.filter(|_| known.is_none_or(|row| row.founded.is_none()));
    let outcome = group.writes.execute("", GroupOp::Adopt(page).into()).await.map_err(Failure::declined)?;
    if outcome != Outcome::Done {
        return Ok(outcome);
    }
    // Verifiers derive the group's policy from this entry of the root's ledger.
    if let Some(founding) = founding.filter(|own| (own.group, own.founder.member.replica) == (sender, founder)) {
        group.writes.execute("", GroupOp::Found(*founding).into()).await.map_err(Failure::declined)?;
    }
    if is_last {
        tracing::info!(group = %sender, "the restored root has the rows of this group");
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
