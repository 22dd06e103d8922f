//! What members report on their use of the external vaults, and what a pass concludes from that: whether new bodies must
//! be listed, and which member reads each vault for the scrub.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bodies::chunk::WireChunk;
use bytes::Bytes;
use futures::future::join_all;
use store::external::{ExternalError, Shape};
use types::ReplicaId;

use super::peers::{self, ServeError};
use super::{PassError, tell};
use crate::blobs::ChunkError;

use crate::blobs::vaults::{Handle, VaultFailure};
use crate::group::handle::Group;
use crate::net::repair::{PieceState, VaultDistance, VaultsReport};
use crate::net::requests::{VaultRequest, respond};

/// Another member of the same region reads a vault only if this one's round trip exceeds twice its own by this much.
const NEARER_BY_US: u64 = 5000;

/// The reports of the members that responded.
#[derive(Default)]
pub(super) struct Reports {
    of_members: BTreeMap<ReplicaId, VaultsReport>,
    is_complete: bool,
}

impl Reports {
    /// With `measures`, members time their vaults if they have not done so lately.
    pub(super) async fn gather(group: &Group, measures: bool) -> Self {
        let (membership, request) = (group.members.current(), VaultRequest::report(measures));
        let understands = |member: &ReplicaId| {
            *member == group.identity.replica || membership.logic >= catalog::LOGIC_WITH_VAULT_REPORTS
        };
        let members: Vec<ReplicaId> = membership.members.iter().copied().filter(understands).collect();
        let asked: Vec<_> = members.iter().map(|member| peers::ask(group, *member, &request)).collect();
        let responses = members.into_iter().zip(join_all(asked).await);
        let of_members: BTreeMap<_, _> =
            responses.filter_map(|(member, report)| Some((member, report.ok()?))).collect();
        Self { is_complete: of_members.len() == membership.members.len(), of_members }
    }

    /// Gathers the reports for background repair, and adds to its survey what has changed since its last pass.
    pub(super) async fn update_survey(group: &Group) -> Result<Self, PassError> {
        let began = Instant::now();
        group.reads.catch_up_everywhere().await?;
        let (epoch, generation) = (group.members.current().epoch, group.blobs.vaults()?.row.generation);
        // Taken before the reports, because a writer raises its doubt before it proposes the command.
        let added = group.state.overlay.references().take_added();
        let reports = Self::gather(group, false).await;
        let mut survey = group.blobs.health.survey.lock();
        match survey.last.replace((began, epoch, generation)) {
            Some((at, known_epoch, known)) if known == generation => {
                if known_epoch != epoch || !reports.are_trusted_for(at.elapsed()) {
                    survey.unsettled.merge(added);
                }
            }
            _ => survey.unsettled.prefixes.extend(0..=u8::MAX),
        }
        Ok(reports)
    }

    /// The member nearest to a vault, and whether it is in another region. `own` wins a tie.
    pub(super) fn reader(&self, vault: &str, own: ReplicaId) -> Option<(ReplicaId, bool)> {
        let distance = |(member, report): (&ReplicaId, &VaultsReport)| {
            let VaultDistance { is_remote, round_trip_us } = *report.vaults.get(vault)?;
            let scaled_us = match round_trip_us {
                Some(us) if *member != own => us.saturating_mul(2).saturating_add(NEARER_BY_US),
                other => other.unwrap_or(u64::MAX),
            };
            Some((is_remote, scaled_us, *member != own, *member))
        };
        self.of_members.iter().filter_map(distance).min().map(|(is_remote, _, _, member)| (member, is_remote))
    }

    fn are_trusted_for(&self, time: Duration) -> bool {
        self.is_complete && self.of_members.values().all(|report| Duration::from_millis(report.trusted_ms) > time)
    }
}

/// Has a member read and verify a piece. This member reads it if that one cannot.
pub(super) async fn verify_at(
    group: &Group,
    reader: ReplicaId,
    chunk: WireChunk,
    (vault, shape): (&Handle, &Shape),
) -> Result<(), VaultFailure> {
    if reader != group.identity.replica {
        let request = VaultRequest::verify(vault.name().to_owned(), chunk, (shape.data, shape.parity, shape.shard));
        match peers::ask(group, reader, &request).await {
            Ok(PieceState::Good) => return Ok(()),
            Ok(PieceState::Missing) => return Err(vault.failure(ExternalError::Missing)),
            Ok(PieceState::Damaged) => return Err(vault.failure(ExternalError::Damaged)),
            Ok(PieceState::Unknown) | Err(_) => {}
        }
    }
    vault.get(chunk, *shape, None).await.map(drop)
}

/// Has whichever member runs background repair list these first bytes of IDs, and all members try their failing vaults.
pub(crate) async fn relist(group: &Group, prefixes: Vec<u8>) {
    let (membership, request) = (group.members.current(), VaultRequest::relist(prefixes));
    if membership.logic >= catalog::LOGIC_WITH_VAULT_REPORTS {
        tell(group, &membership, &request).await;
    } else {
        let _ = peers::ask(group, group.identity.replica, &request).await;
    }
}

pub(super) async fn serve(group: &Group, request: VaultRequest) -> Result<Bytes, ServeError> {
    let (vaults, survey) = (group.blobs.vaults().map_err(ChunkError::from)?, &group.blobs.health.survey);
    Ok(match request {
        VaultRequest::Report(measures, reply) => {
            let working: Vec<_> = vaults.handles.iter().filter(|vault| vault.trouble().is_none()).collect();
            let timed: Vec<_> = working.iter().map(|vault| vault.report_distance(measures)).collect();
            let distances = join_all(timed).await;
            let vaults = working.iter().map(|vault| vault.name().to_owned()).zip(distances).collect();
            let trusted_ms = u64::try_from(survey.lock().trusted_for().as_millis()).unwrap_or(u64::MAX);
            respond(reply, VaultsReport { trusted_ms, vaults })
        }
        VaultRequest::Verify(name, chunk, (data, parity, shard), reply) => {
            let Some(vault) = vaults.named(&name).filter(|_| data > 0) else {
                return Ok(respond(reply, PieceState::Unknown));
            };
            let read = vault.get(chunk, Shape { data, parity, shard }, None).await;
            let state = match read.map_err(|failure| failure.source) {
                Ok(_) => PieceState::Good,
                Err(ExternalError::Missing) => PieceState::Missing,
                Err(ExternalError::Damaged) => PieceState::Damaged,
                Err(_) => PieceState::Unknown,
            };
            respond(reply, state)
        }
        VaultRequest::Relist(prefixes, reply) => {
            survey.lock().unsettled.prefixes.extend(prefixes);
            vaults.handles.iter().for_each(|vault| vault.check_soon());
            respond(reply, true)
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_chooses_the_reader_and_then_a_clearly_shorter_round_trip() {
        let reader = |distances: [(bool, u64); 3]| {
            let report = |(is_remote, ms): (bool, u64)| VaultsReport {
                trusted_ms: 0,
                vaults: [("a".to_owned(), VaultDistance { is_remote, round_trip_us: Some(ms * 1000) })].into(),
            };
            let of_members = (1..).map(ReplicaId).zip(distances.map(report)).collect();
            Reports { of_members, is_complete: true }.reader("a", ReplicaId(1))
        };
        assert_eq!(reader([(true, 1), (true, 1), (false, 90)]), Some((ReplicaId(3), false)));
        assert_eq!(reader([(true, 90), (true, 20), (true, 30)]), Some((ReplicaId(2), true)));
        assert_eq!(reader([(true, 30), (true, 20), (true, 30)]), Some((ReplicaId(1), true)));
    }
}
