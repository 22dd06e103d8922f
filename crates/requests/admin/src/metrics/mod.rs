//! The metrics of a node, which the admin port exports with those of the S3 port. `docs/metrics.md` lists the names.

mod autopilot;
mod backups;
mod catching_up;
mod groups;
mod health;
mod jobs;
mod kms_keys;
mod links;
mod peers;
mod redundancy;
mod replication;
mod seal;
mod space;
mod stalls;
mod targets;
mod time;
mod usage;

use std::fmt;

use node::Node;
use node::metrics::Served;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Unit;
use serving::{Completed, Metrics};
use types::limits::INLINE_BODY_LEN_MAX;

use crate::status::LinksReport;
use links::LinkCollector;
use usage::UsageCollector;

/// The metrics of a node and its S3 port. `links` adds those of the links to other nodes.
#[must_use]
pub fn node_metrics(node: Node, links: Option<LinksReport>) -> Metrics {
    let mut collectors: Vec<Box<dyn Collector>> =
        vec![Box::new(UsageCollector(node.clone())), Box::new(NodeCollector(node.clone()))];
    if let Some(links) = links {
        collectors.push(Box::new(LinkCollector(links)));
    }
    Metrics::new(collectors).with_observer(move |request| record_traffic(&node, request))
}

/// Adds a request to the node's recent traffic, which its status shows.
fn record_traffic(node: &Node, request: &Completed) {
    let Completed { operation, status, took, received, sent } = *request;
    let Some((served, is_timed)) = traffic_of(operation) else { return };
    let is_timed = is_timed && status < 400 && received.max(sent) <= INLINE_BODY_LEN_MAX as u64;
    let (served, latency) = (if status >= 500 { Served::Failed } else { served }, is_timed.then_some(took));
    node.metrics().traffic.record(served, latency);
    node.metrics().timeline.record(served, latency);
}

/// How an operation counts in the node's recent traffic, and whether its latency is comparable to a round trip.
fn traffic_of(operation: &str) -> Option<(Served, bool)> {
    Some(match operation {
        "GetObject" | "HeadObject" => (Served::Read, true),
        "ListObjects" | "ListObjectsV2" | "ListObjectVersions" => (Served::Read, false),
        "PutObject" | "DeleteObject" | "NativeTransaction" => (Served::Write, true),
        "PostObject" | "CopyObject" | "DeleteObjects" | "UploadPart" | "UploadPartCopy" | "CompleteMultipartUpload" => {
            (Served::Write, false)
        }
        _ => return None,
    })
}

/// Reads the node's status at each scrape.
struct NodeCollector(Node);

impl fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCollector")
    }
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let status = self.0.status();
        autopilot::encode(&status.autopilot, &mut encoder)?;
        backups::encode(&self.0, &mut encoder)?;
        catching_up::encode(&self.0, &mut encoder)?;
        groups::encode(&self.0, &status, &mut encoder)?;
        health::encode(&status.health, &mut encoder)?;
        health::encode_hedges(&self.0.hedges(), &mut encoder)?;
        kms_keys::encode(&self.0, &mut encoder)?;
        jobs::encode(&self.0.jobs(), &mut encoder)?;
        peers::encode(&self.0, &status, &mut encoder)?;
        redundancy::encode(&self.0, &status, &mut encoder)?;
        stalls::encode(&self.0, &mut encoder)?;
        seal::encode(&self.0, &mut encoder)?;
        targets::encode(&self.0, &mut encoder)?;
        replication::encode(&self.0, &mut encoder)?;
        time::encode(&status, &self.0.metrics().durations, &mut encoder)?;
        let mut counter = |name: &str, help: &str, unit: Option<&Unit>, value: u64| {
            let metric = ConstCounter::new(value);
            metric.encode(encoder.encode_descriptor(name, help, unit, metric.metric_type())?)
        };
        let (journal, counters) = (&status.journal, &status.counters);
        counter("journal_flushes", "Flushes of the journal", None, journal.flushes)?;
        counter("journal_records", "Records made durable by journal flushes", None, journal.records)?;
        counter("journal_written", "Bytes written to the journal", Some(&Unit::Bytes), journal.bytes)?;
        counter("journal_flush_microseconds", "Time spent in flushes, in microseconds", None, journal.flush_us)?;
        counter("commands_executed", "Commands executed", None, counters.executed)?;
        counter("object_cache_hits", "Object reads served from memory", None, counters.cache_hits)?;
        counter("object_cache_misses", "Object reads served from the state database", None, counters.cache_misses)?;
        counter("vault_placed", "Bytes written to the vault", Some(&Unit::Bytes), counters.placed_bytes)?;
        counter(
            "vault_listed_prefixes",
            "Prefixes that garbage collection has listed",
            None,
            counters.listed_prefixes,
        )?;
        counter("vault_collected_bodies", "Bodies removed from the vault", None, counters.collected_bodies)?;
        counter("states_installed", "Snapshots installed from other members", None, counters.installed_states)?;
        counter("listings_ordered", "Listings that were ordered among the writes", None, counters.ordered_reads)?;
        counter(
            "states_fetched",
            "Bytes of snapshots received from other members",
            Some(&Unit::Bytes),
            counters.fetched_state_bytes,
        )?;
        counter("reads_leased", "Reads served locally under a lease", None, counters.leased_reads)?;
        counter("reads_quorum", "Reads that needed a quorum", None, counters.quorum_reads)?;
        counter("writes_forwarded", "Writes coordinated by their key range's home", None, counters.forwarded_writes)?;
        counter("writes_taken_over", "Forwarded writes applied without their home", None, counters.taken_over_writes)?;
        counter("writes_overlapped", "Writes decided while their body was copied", None, counters.overlapped_writes)?;
        counter("bodies_late", "Writes proposed again because their body was late", None, counters.late_bodies)?;
        counter("writes_overtaken", "Delayed writes refused for a newer write", None, counters.overtaken_writes)?;
        let writes = &counters.writes;
        counter("writes_coordinated", "Writes from this member's clients that it decided", None, writes.count)?;
        counter("writes_slow_path", "Decided writes that took a second round trip", None, writes.slow)?;
        counter("writes_shed", "Writes that admission rejected with SlowDown", None, counters.shed_writes)?;
        counter("writes_unstable", "Decided writes that waited to become stable", None, writes.unstable)?;
        counter("write_propose_microseconds", "Write time until proposed", None, writes.propose_us)?;
        counter("write_quorum_microseconds", "Write time from proposed to decided", None, writes.quorum_us)?;
        counter("write_commit_microseconds", "Write time from decided to durable", None, writes.commit_us)?;
        counter("write_stability_microseconds", "Write time from durable to stable", None, writes.stability_us)?;
        counter("write_ack_microseconds", "Write time from stable to response", None, writes.ack_us)?;
        counter("suspicions", "Times that a peer was suspected to have failed", None, counters.suspicions)?;
        counter("false_suspicions", "False suspicions of a peer on the same link", None, counters.false_suspicions)?;
        counter("expired_versions", "Versions removed by lifecycle rules", None, counters.expired_versions)?;
        counter("expired_uploads", "Multipart uploads aborted by lifecycle rules", None, counters.expired_uploads)?;
        counter("expiries_refused", "Lifecycle removals that were refused", None, counters.expiries_refused)?;
        counter("witness_contradictions", "Times that a witness refused this ledger", None, counters.contradictions)?;
        let memory = self.0.memory();
        counter("memory_refusals", "Requests refused for lack of memory", None, memory.refusals())?;
        let mut gauge = |name: &str, help: &str, unit: Option<&Unit>, value: u64| {
            let metric = ConstGauge::new(i64::try_from(value).unwrap_or(i64::MAX));
            metric.encode(encoder.encode_descriptor(name, help, unit, metric.metric_type())?)
        };
        let space = &status.space;
        gauge("ready", "1 while the node accepts reads and writes", None, u64::from(status.ready))?;
        gauge("writes_queued", "Writes that wait for admission", None, status.counters.queued_writes)?;
        gauge("epoch", "The newest epoch that is known", None, u64::from(status.epoch))?;
        gauge("members", "Members of the newest epoch", None, status.members.len() as u64)?;
        let membership = self.0.membership();
        gauge("arbiters", "Members that are arbiters", None, membership.arbiters.len() as u64)?;
        gauge("arbiter", "1 if this node is an arbiter", None, u64::from(membership.is_arbiter(self.0.replica())))?;
        gauge("ledger_entries", "Entries in the newest signed checkpoint", None, status.ledger.size)?;
        gauge("ledger_cut_milliseconds", "Checkpoint cut, unix milliseconds", None, status.ledger.cut_ms)?;
        let cosigning = status.witnesses.iter().filter(|witness| witness.size > 0 && witness.trouble.is_none()).count();
        gauge("witnesses", "Configured witnesses", None, status.witnesses.len() as u64)?;
        gauge("witnesses_cosigning", "Witnesses that are cosigning", None, cosigning as u64)?;
        gauge("ledger_witnessed_entries", "Entries that most witnesses cosigned", None, status.ledger.witnessed_size)?;
        let witnessed_cut = status.ledger.witnessed_cut_ms;
        gauge("ledger_witnessed_cut_milliseconds", "Witnessed cut, unix milliseconds", None, witnessed_cut)?;
        gauge("watchers", "Clients that watch for changes", None, status.watchers)?;
        gauge("started_milliseconds", "Start of the node, unix milliseconds", None, status.started_ms)?;
        gauge("disk_free", "Free bytes on the disk of the data directory", Some(&Unit::Bytes), space.disk_free)?;
        gauge("disk_reserve", "Free bytes below which writes are refused", Some(&Unit::Bytes), space.disk_reserve)?;
        gauge("state", "Bytes of the stored state", Some(&Unit::Bytes), space.state_len)?;
        let packs = self.0.pack_stats();
        gauge("state_packs", "Bytes of the pack files of the stored state", Some(&Unit::Bytes), packs.len)?;
        gauge("state_packs_dead", "Bytes of deleted bodies in the pack files", Some(&Unit::Bytes), packs.dead_len)?;
        gauge("memory_budget", "The memory budget", Some(&Unit::Bytes), self.0.config().memory_len)?;
        gauge("memory_pool", "Memory budget for transfers", Some(&Unit::Bytes), memory.plan().pool_len as u64)?;
        gauge("memory_reserved", "Memory in use for transfers", Some(&Unit::Bytes), memory.reserved_len())?;
        gauge("overlay", "Bytes executed and not yet sealed", Some(&Unit::Bytes), space.overlay_len)?;
        gauge("object_cache", "Bytes of the object cache", Some(&Unit::Bytes), space.cache_len)
    }
}
