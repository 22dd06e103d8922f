//! Metrics of members, redundancy, disks and external vaults. They are read from the node's health, so they agree with the status.

use std::fmt;

use node::{DiskStatus, HealthStatus, HedgeCounts, Hedges, VaultStatus};
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::MetricType::{Counter, Gauge};

type Row<T> = (&'static str, MetricType, &'static str, fn(&T) -> Option<u64>);

const OF_NODE: [Row<HealthStatus>; 37] = [
    ("members_reachable", Gauge, "Members that this node reaches", |health| Some(health.reachable as u64)),
    ("objects_under_replicated", Gauge, "Objects that lack copies", |health| {
        Some(health.repair.as_ref()?.under_replicated)
    }),
    ("objects_unavailable", Gauge, "Objects without a reachable copy", |health| {
        Some(health.repair.as_ref()?.unavailable)
    }),
    ("objects_lost", Gauge, "Objects without any good copy", |health| Some(health.repair.as_ref()?.lost)),
    ("objects_moving", Gauge, "Objects not yet where their placement says", |health| {
        Some(health.repair.as_ref()?.moving)
    }),
    ("repair_queued_bytes", Gauge, "Bytes of the chunks that wait for more redundancy", |health| {
        Some(health.repair.as_ref()?.remaining.unwrap_or_default().repair_len)
    }),
    ("repair_queued_move_bytes", Gauge, "Bytes of the chunks that wait to be moved or recoded", |health| {
        Some(health.repair.as_ref()?.remaining.unwrap_or_default().move_len)
    }),
    ("repair_remaining_seconds", Gauge, "Estimated time until the queued chunks have their redundancy", |health| {
        health.repair.as_ref()?.remaining?.repair_seconds
    }),
    ("repair_measured_prefixes", Counter, "Prefixes that this member has listed in rounds of repair", |health| {
        Some(health.counters.measured_prefixes)
    }),
    ("repair_checked_milliseconds", Gauge, "End of the last repair pass, unix milliseconds", |health| {
        Some(health.repair.as_ref()?.checked_ms)
    }),
    ("scrub_completed_milliseconds", Gauge, "Time since which every copy was read, unix milliseconds", |health| {
        health.scrubbed_ms
    }),
    ("scrub_behind", Gauge, "Whether the scrub cannot meet its period", |health| Some(health.scrub.behind.into())),
    ("scrub_needed_seconds", Gauge, "Time that a scrub needs at the repair rate", |health| health.scrub.needed_seconds),
    ("scrub_period_seconds", Gauge, "Period of the scrub", |health| Some(health.scrub.period_seconds)),
    ("scrub_overdue_seconds", Gauge, "How far the scrub is past its period", |health| {
        Some(health.scrub.overdue_seconds)
    }),
    ("scrub_read_bytes", Counter, "Bytes that the scrub verified on this disk", |health| {
        Some(health.counters.scrubbed_bytes)
    }),
    ("copies_damaged", Counter, "Damaged copies and shards found", |health| Some(health.counters.damaged_copies)),
    ("copies_repaired", Counter, "Copies and shards written by repair", |health| Some(health.counters.repaired_copies)),
    ("copies_removed", Counter, "Surplus copies and shards removed", |health| Some(health.counters.removed_copies)),
    ("large_object_bytes", Gauge, "Bytes of large objects, counted once", |health| Some(health.repair.as_ref()?.bytes)),
    ("member_stored_bytes", Gauge, "Referenced bytes in copies and shards on all reachable members", |health| {
        Some(health.repair.as_ref()?.member_bytes.values().sum())
    }),
    ("member_shard_bytes", Gauge, "Referenced bytes in shards on all reachable members", |health| {
        Some(health.repair.as_ref()?.shard_bytes.unwrap_or(0))
    }),
    ("chunks_uncoded", Counter, "Chunks stored as full copies for lack of members or disks", |health| {
        Some(health.counters.uncoded_chunks)
    }),
    ("chunks_decoded", Counter, "Chunks read from members with parity shards", |health| {
        Some(health.counters.decoded_chunks)
    }),
    ("chunk_fetches", Counter, "Chunks or ranges read from other members or vaults", |health| {
        Some(health.counters.fetches)
    }),
    ("chunk_fetched_bytes", Counter, "Bytes read from other members or vaults", |health| {
        Some(health.counters.fetched_bytes)
    }),
    ("chunk_read_failures", Counter, "Reads that found no good copy", |health| Some(health.counters.read_failures)),
    ("chunk_cache_hits", Counter, "Reads served by the disk cache", |health| Some(health.counters.cache_hits)),
    ("chunk_cache_bytes", Gauge, "Bytes in the disk cache", |health| Some(health.cache_bytes)),
    ("garbage_bytes", Gauge, "Bytes of deleted and replaced bodies on this node", |health| Some(health.garbage_bytes)),
    ("metadata_repaired", Counter, "State files, inline bodies and ledger tiles repaired", |health| {
        Some(health.counters.repaired_metadata)
    }),
    ("ledger_archived_entries", Gauge, "Entries in the ledger's archive", |health| Some(health.archive?.entries)),
    ("ledger_archived_bytes", Gauge, "Bytes of the ledger's archive, counted once", |health| {
        Some(health.archive?.bytes)
    }),
    ("ledger_lost_entries", Gauge, "Ledger entries whose loss was accepted", |health| {
        Some(health.archive?.lost_entries)
    }),
    ("ledger_local_entries", Gauge, "Ledger entries in this node's files", |health| {
        Some(health.archive?.local_entries)
    }),
    ("restore_pending_bytes", Gauge, "Bytes that are only in the repository of a restore", |health| {
        health.restore.as_ref().map_or(Some(0), |restore| restore.pending_bytes)
    }),
    ("restore_read_bytes", Counter, "Bytes read from the repository of a restore", |health| {
        Some(health.counters.restored_bytes)
    }),
];

const OF_VAULT: [Row<VaultStatus>; 9] = [
    ("vault_up", Gauge, "Whether requests to the vault succeed", |vault| Some(vault.trouble.is_none().into())),
    ("vault_stored_bytes", Gauge, "Referenced bytes in the vault", |vault| vault.stored_bytes),
    ("vault_monthly_requests", Gauge, "Estimated background requests in 30 days", |vault| {
        Some(vault.monthly?.requests)
    }),
    ("vault_monthly_egress_bytes", Gauge, "Estimated background egress in 30 days", |vault| {
        Some(vault.monthly?.egress_bytes)
    }),
    ("vault_requests", Counter, "Requests to the vault", |vault| Some(vault.traffic.requests)),
    ("vault_errors", Counter, "Requests to the vault that failed or returned wrong bytes", |vault| {
        Some(vault.traffic.errors)
    }),
    ("vault_read_bytes", Counter, "Bytes read from the vault", |vault| Some(vault.traffic.read_bytes)),
    ("vault_written_bytes", Counter, "Bytes written to the vault", |vault| Some(vault.traffic.written_bytes)),
    ("vault_cross_region_bytes", Counter, "Bytes to or from another region", |vault| {
        Some(vault.traffic.cross_region_bytes)
    }),
];

const OF_DISK: [Row<DiskStatus>; 9] = [
    ("body_disk_up", Gauge, "Whether the disk has no fault", |disk| Some(disk.trouble.is_none().into())),
    ("body_disk_full", Gauge, "Whether the disk is at its reserve", |disk| Some((disk.state == "full").into())),
    ("body_disk_draining", Gauge, "Whether a drain of the disk has begun", |disk| Some(disk.draining.into())),
    ("body_disk_size_bytes", Gauge, "Size of the disk's file system", |disk| Some(disk.total_bytes)),
    ("body_disk_free_bytes", Gauge, "Free bytes on the disk", |disk| Some(disk.free_bytes)),
    ("body_disk_stored_bytes", Gauge, "Bytes of chunks and shards on the disk", |disk| disk.stored_bytes),
    ("body_disk_read_bytes", Counter, "Bytes read from the disk", |disk| Some(disk.read_bytes)),
    ("body_disk_written_bytes", Counter, "Bytes written to the disk", |disk| Some(disk.written_bytes)),
    ("body_disk_errors", Counter, "Failed operations and damaged files on the disk", |disk| Some(disk.errors)),
];

pub(crate) fn encode(health: &HealthStatus, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    for (name, kind, help, value) in OF_NODE {
        let mut metric = encoder.encode_descriptor(name, help, None, kind)?;
        match (kind, value(health)) {
            (_, None) => {}
            (Counter, Some(value)) => metric.encode_counter::<[(&str, &str); 0], _, u64>(&value, None)?,
            (_, Some(value)) => metric.encode_gauge(&gauge(value))?,
        }
    }
    encode_each(&OF_VAULT, &health.vaults, ("vault", |vault| vault.name.clone()), encoder)?;
    encode_each(&OF_DISK, &health.disks, ("disk", |disk| disk.path.clone()), encoder)
}

pub(crate) fn encode_hedges(hedges: &Hedges, encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    const OF_DIRECTION: [Row<(&str, HedgeCounts)>; 4] = [
        ("chunk_hedges", Counter, "Late transfers that got a second candidate", |of| Some(of.1.started)),
        ("chunk_hedges_won", Counter, "Late transfers that their hedge overtook", |of| Some(of.1.won)),
        ("chunk_hedges_refused", Counter, "Late transfers that found the budget exhausted", |of| Some(of.1.refused)),
        ("chunk_probes", Counter, "Additional pieces sent to a holder that is avoided", |of| Some(of.1.probes)),
    ];
    const OF_MEMBER: Row<(types::ReplicaId, bool)> =
        ("member_bodies_lagging", Gauge, "Whether transfers of bodies avoid the member", |of| Some(of.1.into()));
    const OF_LAGGING_VAULT: Row<(String, bool)> =
        ("vault_lagging", Gauge, "Whether transfers avoid the vault because it is slow", |of| Some(of.1.into()));
    let directions = [("read", hedges.reads), ("write", hedges.writes)];
    encode_each(&OF_DIRECTION, &directions, ("direction", |of| of.0.to_owned()), encoder)?;
    encode_each(&[OF_MEMBER], &hedges.members, ("member", |of| of.0.0.to_string()), encoder)?;
    encode_each(&[OF_LAGGING_VAULT], &hedges.vaults, ("vault", |of| of.0.clone()), encoder)
}

fn encode_each<T>(
    rows: &[Row<T>],
    items: &[T],
    (label, label_of): (&str, fn(&T) -> String),
    encoder: &mut DescriptorEncoder<'_>,
) -> fmt::Result {
    for (name, kind, help, value) in rows {
        let mut family = encoder.encode_descriptor(name, help, None, *kind)?;
        for item in items {
            let (Some(value), labels) = (value(item), [(label, label_of(item))]) else { continue };
            let mut metric = family.encode_family(&labels)?;
            match kind {
                Counter => metric.encode_counter::<[(&str, &str); 0], _, u64>(&value, None)?,
                _ => metric.encode_gauge(&gauge(value))?,
            }
        }
    }
    Ok(())
}

fn gauge(value: u64) -> i64 {
    i64::try_from(value).unwrap_or(i64::MAX)
}
