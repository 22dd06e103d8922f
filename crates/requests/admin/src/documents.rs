//! Converts what a node reports about itself into the response types of `api`.
//!
//! The conversions name the fields of both sides, so a field that is added to only one of them does not compile.

use api::{autopilot, status, storage};
use node::metrics::{MetricsSnapshot, WriteSteps};

/// Moves each listed field from one struct into another, through an expression where one is given.
macro_rules! convert {
    (
        $value:expr, $($from:ident)::+ => $($to:ident)::+ { $($field:ident $(: $expression:expr)?),+ $(,)? }
        $(without $($unused:ident),+)?
    ) => {{
        let $($from)::+ { $($field),+ $($(, $unused: _)+)? } = $value;
        $($to)::+ { $($field $(: $expression)?),+ }
    }};
}

/// The status without `groups`, `member_health` and `mesh`, which do not come from [`node::NodeStatus`].
pub(crate) fn status(node: node::NodeStatus) -> status::Status {
    let node::NodeStatus {
        version,
        ready,
        reason,
        cluster,
        group,
        epoch,
        members,
        faults,
        leader,
        replica,
        incarnation,
        region,
        started_ms,
        data,
        ledger,
        journal,
        space,
        clock,
        peers,
        autopilot,
        witnesses,
        watchers,
        health,
        counters,
    } = node;
    status::Status {
        version: version.to_owned(),
        ready,
        reason,
        cluster,
        group,
        epoch,
        members,
        faults,
        leader,
        replica,
        incarnation,
        region,
        started_ms,
        data,
        ledger: convert!(ledger, node::LedgerStatus => status::Ledger {
            origin, size, root, cut_ms, witnessed_size, witnessed_cut_ms,
        }),
        journal: convert!(journal, node::JournalStatus => status::Journal { flushes, records, bytes, flush_us }),
        space: convert!(space, node::SpaceStatus => status::Space {
            disk_free, disk_reserve, state_len, overlay_len, cache_len,
        }),
        clock: Some(convert!(clock, node::ClockStatus => status::Clock { offset_ms, cluster_time_offset_ms, wrong })),
        peers: peers.iter().map(peer).collect(),
        autopilot: Some(autopilot_status(autopilot)),
        witnesses: witnesses.into_iter().map(witness).collect(),
        watchers,
        health: Some(self::health(health)),
        counters: self::counters(counters),
        groups: None,
        member_health: None,
        quarantined: None,
        targets: None,
        mesh: None,
    }
}

pub(crate) fn group_space(verdict: node::GroupVerdict) -> Option<status::GroupSpace> {
    let node::GroupSpace { capacity_len, available_len, full_in_s, first_full, full_members, rebuild_shortfall_len } =
        verdict.space?;
    let mut space = status::GroupSpace::default();
    (space.group, space.name) = (verdict.id, verdict.name);
    (space.capacity_bytes, space.available_bytes) = (capacity_len, available_len);
    (space.full_in_seconds, space.first_full) = (full_in_s, first_full);
    space.full_members = full_members.iter().map(|member| member.0).collect();
    space.rebuild_shortfall_bytes = rebuild_shortfall_len;
    Some(space)
}

pub(crate) fn member_health(member: node::MemberHealth) -> status::MemberHealth {
    convert!(member, node::MemberHealth => status::MemberHealth {
        replica, responding, ready, reason, version, disk_free, disk_reserve, disk_states, clock_offset_ms,
    })
}

pub(crate) fn health(health: node::HealthStatus) -> storage::Health {
    convert!(health, node::HealthStatus => storage::Health {
        reachable: reachable as u64,
        unreachable, failures_tolerated, repair_is_current, scrubbed_ms, cache_bytes,
        repair: repair.map(repair_report),
        cluster: Some(cluster_health(cluster)),
        scrub: Some(convert!(scrub, node::ScrubPace => storage::ScrubPace {
            period_seconds, needed_seconds, overdue_seconds, behind,
        })),
        disks: Some(disks.into_iter().map(disk).collect()),
        vaults: vaults.into_iter().map(vault).collect(),
        counters: convert!(counters, node::StorageCounters => storage::StorageCounters {
            fetches, fetched_bytes, cache_hits, read_failures, scrubbed_bytes, damaged_copies, repaired_copies,
            removed_copies,
            uncoded_chunks: Some(uncoded_chunks),
            decoded_chunks: Some(decoded_chunks),
            repaired_metadata: Some(repaired_metadata),
            restored_bytes: Some(restored_bytes),
        } without measured_prefixes),
        garbage_bytes: Some(garbage_bytes),
        archive: archive.map(|of| {
            // The route `storage` lists the gaps.
            let node::ArchiveStatus { entries, bytes, local_entries, retention_seconds, expired_entries, lost_entries: _ } = of;
            storage::Archive { entries, bytes, local_entries, retention_seconds, expired_entries }
        }),
        restore: restore.map(|of| convert!(of, node::RestoreStatus => storage::Restore {
            repository, members, bytes, pending_bytes, waits_for,
        })),
    })
}

pub(crate) fn cluster_health(health: node::ClusterHealth) -> api::health::ClusterHealth {
    let tolerance = |of: node::Tolerance| convert!(of, node::Tolerance => api::health::Tolerance { members, regions, disks, vaults });
    let verdict = |of: node::GroupVerdict| api::health::GroupVerdict {
        id: of.id,
        name: of.name,
        state: of.state.name().into(),
        tolerates: of.tolerates.map(tolerance),
        problems: of.problems,
    };
    convert!(health, node::ClusterHealth => api::health::ClusterHealth {
        last_backup_ms,
        state: state.name().into(),
        tolerates: tolerates.map(tolerance),
        groups: groups.into_iter().map(verdict).collect(),
    })
}

pub(crate) fn region_loss(loss: node::RegionLoss) -> api::health::RegionLoss {
    let node::RegionLoss { region, serves, keeps_writes, keeps_older_writes, reasons } = loss;
    let mut loss = api::health::RegionLoss::default();
    (loss.region, loss.serves, loss.reasons) = (region, serves, reasons);
    (loss.keeps_writes, loss.keeps_older_writes) = (keeps_writes, keeps_older_writes);
    loss
}

pub(crate) fn disk(disk: node::DiskStatus) -> api::disks::Disk {
    convert!(disk, node::DiskStatus => api::disks::Disk {
        state: state.into(),
        path, trouble, draining, drained, drain_trouble, shares_file_system_with, total_bytes, free_bytes, files,
        stored_bytes, read_bytes, written_bytes, errors,
    })
}

/// The response of the route `scrub`.
#[derive(serde::Serialize)]
pub(crate) struct NativeScrub {
    #[serde(flatten)]
    scrub: storage::Scrub,
    #[serde(flatten)]
    origin: storage::ScrubOrigin,
}

pub(crate) fn scrub(scrub: node::ScrubStatus, health: node::ClusterHealth) -> NativeScrub {
    let node::ScrubStatus { began_ms, scope, resumed, done, error, findings } = scrub;
    let mut origin = storage::ScrubOrigin::default();
    origin.resumed = resumed.map(|(began_ms, percent)| storage::ResumedScrub { began_ms, percent });
    let scrub = storage::Scrub {
        began_ms,
        scope,
        done,
        error,
        report: repair_report(findings.report),
        objects: findings.objects.into_iter().map(affected_object).collect(),
        problems: findings.problems.into_iter().collect(),
        health: Some(cluster_health(health)),
        metadata: findings.metadata.map(
            |of| convert!(of, node::MetadataTotals => storage::MetadataCheck { members, bytes, damaged, repaired }),
        ),
    };
    NativeScrub { scrub, origin }
}

pub(crate) fn repair_work(report: Option<node::RepairReport>) -> status::RepairWork {
    let mut work = status::RepairWork::default();
    work.repair_queue = report.and_then(|report| report.remaining).map(|remaining| {
        let mut queue = status::RepairQueue::default();
        (queue.repair_bytes, queue.move_bytes) = (remaining.repair_len, remaining.move_len);
        (queue.repair_seconds, queue.queue_seconds) = (remaining.repair_seconds, remaining.seconds);
        queue
    });
    work
}

pub(crate) fn autopilot_status(status: node::AutopilotStatus) -> autopilot::AutopilotStatus {
    convert!(status, node::AutopilotStatus => autopilot::AutopilotStatus {
        mode: mode.into(),
        leases_held: leases_held as u64,
        placements: placements as u64,
        piloting: piloting.map(pilot_state),
        pilot, may_hold_leases, model, model_error, decisions, clock_jumps,
    })
}

pub(crate) fn decision(decision: node::RecordedDecision) -> autopilot::Decision {
    convert!(decision, node::RecordedDecision => autopilot::Decision {
        order, time_ms, bucket, id, prefix, leases, home, before_ms, after_ms, model,
        reason: reason.to_owned(),
    })
}

fn pilot_state(piloting: node::Piloting) -> autopilot::Piloting {
    convert!(piloting, node::Piloting => autopilot::Piloting {
        ranges: ranges as u64,
        fallback: fallback.map(autopilot::Fallback::from),
        off_ms: Some(off_ms),
        optimizer_ms: Some(optimizer_ms),
        learned_ms: Some(learned_ms),
        periodic_ranges: Some(periodic_ranges as u64),
        barred_ranges: Some(barred_ranges as u64),
        measured_ms,
        round_us,
    })
}

fn peer(peer: &node::peer::PeerAccount) -> status::Peer {
    convert!(*peer, node::peer::PeerAccount => status::Peer {
        replica, suspected, suspected_after_ms, false_suspicions,
        suspicion: Some(suspicion),
    })
}

fn witness(witness: node::WitnessAccount) -> status::Witness {
    convert!(witness, node::WitnessAccount => status::Witness { name, url, size, cosigned_ms, trouble, contradicted })
}

fn counters(counters: MetricsSnapshot) -> status::Counters {
    convert!(counters, MetricsSnapshot => status::Counters {
        executed, entries, cache_hits, cache_misses, placed_bytes, collected_bodies, installed_states,
        fetched_state_bytes, ordered_reads, leased_reads, quorum_reads, forwarded_writes, suspicions, false_suspicions,
        expired_versions, expired_uploads, expiries_refused, contradictions,
        taken_over_writes: Some(taken_over_writes),
        shed_writes: Some(shed_writes),
        queued_writes: Some(queued_writes),
        writes: convert!(writes, WriteSteps => status::WriteSteps {
            count, slow, unstable, propose_us, quorum_us, commit_us, stability_us, ack_us,
        }),
    } without listed_prefixes, overlapped_writes, late_bodies, overtaken_writes)
}

fn repair_report(report: node::RepairReport) -> storage::RepairReport {
    let node::RepairReport {
        checked_ms,
        generation,
        bodies,
        bytes,
        under_replicated,
        unavailable,
        lost,
        moving,
        repaired,
        damaged,
        surplus,
        vault_bytes,
        member_bytes,
        running_percent,
        vault_loads: _,
        is_of_scrub: _,
        census: _,
        segments: _,
        shard_bytes,
        restoring,
        restoring_bytes,
        remaining: _,
    } = report;
    let member_bytes = member_bytes.into_iter().map(|(replica, bytes)| (replica.to_string(), bytes)).collect();
    storage::RepairReport {
        checked_ms,
        generation,
        bodies,
        bytes,
        under_replicated,
        unavailable,
        lost,
        moving,
        repaired,
        damaged,
        surplus,
        vault_bytes,
        member_bytes,
        shard_bytes: Some(shard_bytes.unwrap_or(0)),
        restoring: Some(restoring.unwrap_or(0)),
        restoring_bytes: Some(restoring_bytes.unwrap_or(0)),
        running_percent,
    }
}

fn vault(vault: node::VaultStatus) -> storage::Vault {
    let node::VaultStatus {
        name,
        url,
        endpoint,
        folder,
        region,
        state,
        trouble,
        unrecognised,
        monthly,
        stored_bytes,
        traffic,
    } = vault;
    let node::VaultTraffic { requests, errors, read_bytes, written_bytes, cross_region_bytes } = traffic;
    let monthly = monthly.map(|upkeep| {
        convert!(upkeep, node::VaultUpkeep => storage::VaultUpkeep { requests, listings, read_bytes, egress_bytes, reader })
    });
    storage::Vault {
        name,
        url,
        endpoint,
        folder,
        region,
        state: state.into(),
        trouble,
        unrecognised,
        monthly,
        stored_bytes,
        requests,
        errors,
        read_bytes,
        written_bytes,
        cross_region_bytes,
    }
}

fn affected_object(object: node::Affected) -> storage::AffectedObject {
    convert!(object, node::Affected => storage::AffectedObject {
        bucket, key, version, upload,
        condition: match condition {
            node::Condition::Healthy => storage::Condition::Healthy,
            node::Condition::Moving => storage::Condition::Moving,
            node::Condition::UnderReplicated => storage::Condition::UnderReplicated,
            node::Condition::Restoring => storage::Condition::from("restoring"),
            node::Condition::Unavailable => storage::Condition::Unavailable,
            node::Condition::Lost => storage::Condition::Lost,
        },
    })
}
