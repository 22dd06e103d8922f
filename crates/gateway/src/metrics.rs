//! What the gateway counts, and the document that shows it together with what the node counts.
//! `docs/metrics.md` lists the names.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use node::Node;
use node::metrics::Served;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, EncodeMetric as _, text};
use prometheus_client::metrics::counter::{ConstCounter, Counter};
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::{ConstGauge, Gauge};
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};
use types::limits::INLINE_BODY_LEN_MAX;

use crate::config::LinksReport;
use crate::link_metrics::LinkCollector;
use crate::process_metrics::{Certificates, ProcessCollector};
use crate::usage_metrics::UsageCollector;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Answered {
    operation: &'static str,
    status: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Operation {
    operation: &'static str,
}

type Histograms = Family<Operation, Histogram, fn() -> Histogram>;

/// The gateway's counters and the registry that shows them.
pub(crate) struct Metrics {
    registry: Registry,
    /// The metrics whose names have no prefix.
    process: Registry,
    /// `None` in a stateless gateway.
    node: Option<Node>,
    requests: Family<Answered, Counter>,
    durations: Histograms,
    in_flight: Gauge,
    connections: Gauge,
    received: Counter<u64, AtomicU64>,
    sent: Counter<u64, AtomicU64>,
}

fn buckets() -> Histogram {
    Histogram::new([
        0.0001, 0.00025, 0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0,
    ])
}

impl Metrics {
    pub(crate) fn new(node: Node) -> Self {
        let mut metrics = Self::with_collector(Box::new(UsageCollector(node.clone())));
        metrics.registry.register_collector(Box::new(NodeCollector(node.clone())));
        Self { node: Some(node), ..metrics }
    }

    /// The metrics of an S3 port, and those of `collector`.
    pub(crate) fn with_collector(collector: Box<dyn Collector>) -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("entangle"),
            process: Registry::default(),
            node: None,
            requests: Family::default(),
            durations: Histograms::new_with_constructor(buckets),
            in_flight: Gauge::default(),
            connections: Gauge::default(),
            received: Counter::default(),
            sent: Counter::default(),
        };
        let registry = &mut metrics.registry;
        registry.register("s3_requests", "Requests completed on the S3 port", metrics.requests.clone());
        registry.register_with_unit(
            "s3_request_duration",
            "Time from the request headers to the end of the response",
            Unit::Seconds,
            metrics.durations.clone(),
        );
        registry.register("s3_requests_in_flight", "Requests in progress", metrics.in_flight.clone());
        registry.register("s3_connections", "Open connections on the S3 port", metrics.connections.clone());
        registry.register_with_unit("s3_received", "Bytes of request bodies", Unit::Bytes, metrics.received.clone());
        registry.register_with_unit("s3_sent", "Bytes of response bodies", Unit::Bytes, metrics.sent.clone());
        registry.register_collector(collector);
        metrics.process.register_collector(Box::new(ProcessCollector::new()));
        metrics
    }

    /// Adds the expiry of certificates.
    pub(crate) fn with_certificates(mut self, certificates: Certificates) -> Self {
        self.registry.register_collector(Box::new(certificates));
        self
    }

    /// Adds the metrics of the links to other nodes, if the node has any.
    pub(crate) fn with_links(mut self, links: Option<LinksReport>) -> Self {
        if let Some(links) = links {
            self.registry.register_collector(Box::new(LinkCollector(links)));
        }
        self
    }

    /// Adds the counter of the lines that the access log has dropped.
    pub(crate) fn with_access_log(mut self, dropped: Counter) -> Self {
        self.registry.register("access_log_dropped", "Lines that could not be written to the access log", dropped);
        self
    }

    /// The OpenMetrics document.
    pub(crate) fn document(&self) -> Result<String, fmt::Error> {
        let mut document = String::new();
        text::encode_registry(&mut document, &self.process)?;
        text::encode(&mut document, &self.registry)?;
        Ok(document)
    }

    /// Counts a request in flight until what is given back is dropped.
    pub(crate) fn request_started(self: &Arc<Self>) -> InFlight {
        self.in_flight.inc();
        InFlight(Arc::clone(self))
    }

    /// Counts an open connection until what is given back is dropped.
    pub(crate) fn connection_opened(self: &Arc<Self>) -> OpenConnection {
        self.connections.inc();
        OpenConnection(Arc::clone(self))
    }
}

/// A request in flight.
#[derive(Debug)]
pub(crate) struct InFlight(Arc<Metrics>);

impl InFlight {
    /// Counts the request as answered.
    pub(crate) fn ended(&self, operation: &'static str, status: u16, took: Duration, received: u64, sent: u64) {
        let metrics = &self.0;
        metrics.requests.get_or_create(&Answered { operation, status }).inc();
        metrics.durations.get_or_create(&Operation { operation }).observe(took.as_secs_f64());
        metrics.received.inc_by(received);
        metrics.sent.inc_by(sent);
        if let Some((node, (served, is_timed))) = metrics.node.as_ref().zip(traffic_of(operation)) {
            let is_timed = is_timed && status < 400 && received.max(sent) <= INLINE_BODY_LEN_MAX as u64;
            node.metrics()
                .traffic
                .record(if status >= 500 { Served::Failed } else { served }, is_timed.then_some(took));
        }
    }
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

impl Drop for InFlight {
    fn drop(&mut self) {
        self.0.in_flight.dec();
    }
}

/// An open connection.
#[derive(Debug)]
pub(crate) struct OpenConnection(Arc<Metrics>);

impl Drop for OpenConnection {
    fn drop(&mut self) {
        self.0.connections.dec();
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

/// What the node tells of itself, read when the document is asked for.
struct NodeCollector(Node);

impl fmt::Debug for NodeCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("NodeCollector")
    }
}

impl Collector for NodeCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let status = self.0.status();
        crate::autopilot_metrics::encode(&status.autopilot, &mut encoder)?;
        crate::health_metrics::encode(&status.health, &mut encoder)?;
        crate::time_metrics::encode(&status, &self.0.metrics().durations, &mut encoder)?;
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
        let writes = &counters.writes;
        counter("writes_coordinated", "Writes from this member's clients that it decided", None, writes.count)?;
        counter("writes_slow_path", "Decided writes that took a second round trip", None, writes.slow)?;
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
        gauge("epoch", "The newest epoch that is known", None, u64::from(status.epoch))?;
        gauge("members", "Members of the newest epoch", None, status.members.len() as u64)?;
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
        gauge("memory_budget", "The memory budget", Some(&Unit::Bytes), self.0.config().memory_len)?;
        gauge("memory_pool", "Memory budget for transfers", Some(&Unit::Bytes), memory.plan().pool_len as u64)?;
        gauge("memory_reserved", "Memory in use for transfers", Some(&Unit::Bytes), memory.reserved_len())?;
        gauge("overlay", "Bytes executed and not yet sealed", Some(&Unit::Bytes), space.overlay_len)?;
        gauge("object_cache", "Bytes of the object cache", Some(&Unit::Bytes), space.cache_len)
    }
}
