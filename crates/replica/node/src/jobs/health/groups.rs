//! The health of all groups. The root's nodes ask every group, and the other nodes ask the root, so that the number of
//! connections does not grow with the square of the groups.

use std::time::{Duration, Instant};

use futures::future::join_all;
use types::GroupId;
use types::groups::{GroupInfo, GroupState, ROOT_NAME};
use types::versions::LOGIC_WITH_HEALTH;

use super::runbooks::{self, Problem};
use super::verdict;
use crate::group::cluster::CALL_TIMEOUT;
use crate::group::handle::Group;
use crate::group::repair::pulse::AGE_MAX;
use crate::jobs::background::AtWork;
use crate::jobs::job::{Next, Step};
use crate::net::groups::{Call, Failure};
use crate::net::health::{ClusterHealth, GroupVerdict, HealthState, Tolerance};

/// A group that takes longer to confirm a change of the root is degraded.
const LAG_MAX: Duration = Duration::from_secs(30);

/// Sends no message.
pub(crate) fn of_cluster(group: &Group) -> ClusterHealth {
    let (map, own) = (group.cluster.map(), group.identity.group);
    let heard = group.blobs.health.observed.groups.lock().clone();
    let last_heard = |id: GroupId, name: &str| match heard.get(&id.0) {
        Some((at, verdict)) if at.elapsed() <= AGE_MAX => verdict.clone(),
        _ => unmeasured(
            id,
            name,
            runbooks::CUT_OFF_GROUP.problem(HealthState::Unknown, "this node has no recent report of the group"),
        ),
    };
    let others = map.groups.iter().filter(|other| other.id != own && other.state != GroupState::Waiting);
    let mut verdicts: Vec<GroupVerdict> = others.map(|other| last_heard(other.id, &other.name)).collect();
    if own != GroupId::ROOT && map.group(GroupId::ROOT).is_none() {
        verdicts.push(last_heard(GroupId::ROOT, ROOT_NAME));
    }
    let unnamed = || if own == GroupId::ROOT { ROOT_NAME.to_owned() } else { own.0.to_string() };
    let mut local = verdict::of_own_group(group, map.group(own).map_or_else(unnamed, |known| known.name.clone()));
    if local.sealed.is_none() && verdicts.iter().any(|other| other.sealed.is_some()) {
        let text = "the keys of the group are not sealed, unlike those of another group (run `entangle seal on`)";
        add_problem(&mut local, runbooks::SEALED_KEYS.problem(HealthState::Degraded, text));
    }
    verdicts.push(local);
    verdicts.sort_by_key(|verdict| verdict.id);
    ClusterHealth::new(verdicts, group.host.last_backup.unix_ms())
}

/// Serves [`Call::Health`]. A member that is cut off declines, so that the caller asks one that is not.
pub(crate) fn serve(group: &Group) -> Result<ClusterHealth, Failure> {
    group.readiness.check().map_err(Failure::declined)?;
    let mut health = of_cluster(group);
    health.groups.retain(|verdict| group.cluster.is_root() || verdict.id == group.identity.group.0);
    Ok(ClusterHealth::new(health.groups, health.last_backup_ms))
}

pub(super) async fn refresh_all(group: AtWork) -> Step {
    let (map, mut calls) = (group.cluster.map(), Vec::new());
    for other in &map.groups {
        if other.state != GroupState::Waiting && (other.id == GroupId::ROOT) != group.cluster.is_root() {
            calls.push(refresh(&group, other));
        }
    }
    join_all(calls).await;
    group.blobs.health.observed.groups.lock().retain(|id, _| map.group(GroupId(*id)).is_some());
    Ok(Next::Done)
}

async fn refresh(group: &Group, other: &GroupInfo) {
    // A group whose members all hang must not delay the next round until the reports of the others have expired.
    let asked = tokio::time::timeout(AGE_MAX / 2, ask(group, other)).await;
    let mut verdicts =
        asked.unwrap_or_else(|_| Err(Failure::declined("the request timed out"))).unwrap_or_else(|failure| {
            let problem = format!(
                "no member of the group responds with a quorum: {failure} (start its members; if they are lost \
                 for good, run `entangle cluster rescue --from DIR --data NEW` on a survivor, or `entangle restore \
                 --from URL --key-file FILE --data NEW --group {} --join TOKEN`)",
                other.name
            );
            vec![unmeasured(other.id, &other.name, runbooks::LOST_GROUP.problem(HealthState::Unavailable, problem))]
        });
    if group.cluster.is_root()
        && let Some(problem) = exchange_problem(group, other)
    {
        for verdict in &mut verdicts {
            add_problem(verdict, problem.clone());
        }
    }
    let mut heard = group.blobs.health.observed.groups.lock();
    if other.id == GroupId::ROOT {
        heard.clear();
    }
    let credible = verdicts.into_iter().filter(|verdict| other.id == GroupId::ROOT || verdict.id == other.id.0);
    heard.extend(credible.map(|verdict| (verdict.id, (Instant::now(), verdict))));
}

fn add_problem(verdict: &mut GroupVerdict, problem: Problem) {
    verdict.state = verdict.state.max(problem.state);
    verdict.problems.truncate(verdict::PROBLEMS_MAX - 1);
    verdict.problems.push(problem.into_text());
}

/// What only the root knows of a group: its members may all work while it does not follow the root.
fn exchange_problem(root: &Group, other: &GroupInfo) -> Option<Problem> {
    if other.state == GroupState::Forming {
        return Some(runbooks::FORMING_GROUP.problem(
            HealthState::Degraded,
            "the group is forming: it lacks members or a copy of the root's keys (run `entangle serve --join TOKEN --region REGION --mesh-advertise HOST:PORT` with a token of the group)",
        ));
    }
    let Ok(lag) = root.cluster.lag(other.id) else {
        return Some(
            runbooks::DAMAGED_DATA
                .problem(HealthState::Unknown, "the root cannot read which changes the group has confirmed"),
        );
    };
    (lag? > LAG_MAX).then(|| {
        runbooks::CUT_OFF_GROUP.problem(
            HealthState::Degraded,
            "the group is behind the root, and may accept revoked keys (check its network path to the root)",
        )
    })
}

async fn ask(group: &Group, other: &GroupInfo) -> Result<Vec<GroupVerdict>, Failure> {
    // Every release serves this call while it has a quorum, which tells a dead group from one with an older build.
    group.cluster.call::<Vec<Option<(u64, u64)>>>(other.id, &Call::Usage(Vec::new()), CALL_TIMEOUT).await?;
    let (runbook, text) = if group.cluster.logic() < LOGIC_WITH_HEALTH {
        (runbooks::UPGRADING, "the group responds, and reports its health after `entangle cluster upgrade`".to_owned())
    } else {
        match group.cluster.call::<ClusterHealth>(other.id, &Call::Health, CALL_TIMEOUT).await {
            Ok(health) => {
                group.host.last_backup.merge(health.last_backup_ms);
                return Ok(health.groups);
            }
            Err(failure) => (
                runbooks::FAILED_UPGRADE,
                format!("the group does not report its health, and may run an older build: {failure}"),
            ),
        }
    };
    Ok(vec![unmeasured(other.id, &other.name, runbook.problem(HealthState::Unknown, text))])
}

fn unmeasured(id: GroupId, name: &str, problem: Problem) -> GroupVerdict {
    let state = problem.state;
    let tolerates = (state == HealthState::Unavailable).then_some(Tolerance::NOTHING);
    GroupVerdict {
        id: id.0,
        name: name.to_owned(),
        state,
        tolerates,
        problems: vec![problem.into_text()],
        sealed: None,
        regions: None,
        space: None,
    }
}
