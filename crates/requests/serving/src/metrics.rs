//! Request and connection metrics of an S3 port, and the registry that exports them. `docs/metrics.md` lists the names.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{EncodeLabelSet, text};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::{Registry, Unit};

use crate::process_metrics::{Certificates, ProcessCollector};

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct OperationStatus {
    operation: &'static str,
    status: u16,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Operation {
    operation: &'static str,
}

type Observer = dyn Fn(&Completed) + Send + Sync;

type Histograms = Family<Operation, Histogram, fn() -> Histogram>;

/// The counters of an S3 port, and the registry that exports them.
pub struct Metrics {
    registry: Registry,
    /// The metrics whose names have no prefix.
    process: Registry,
    observer: Option<Box<Observer>>,
    requests: Family<OperationStatus, Counter>,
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
    /// The metrics of an S3 port, followed by those of `collectors`.
    pub fn new(collectors: Vec<Box<dyn Collector>>) -> Self {
        let mut metrics = Self {
            registry: Registry::with_prefix("entangle"),
            process: Registry::default(),
            observer: None,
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
        for collector in collectors {
            registry.register_collector(collector);
        }
        metrics.process.register_collector(Box::new(ProcessCollector::new()));
        metrics
    }

    /// Calls `observer` for every completed request.
    pub fn with_observer(self, observer: impl Fn(&Completed) + Send + Sync + 'static) -> Self {
        Self { observer: Some(Box::new(observer)), ..self }
    }

    /// Adds the expiry of certificates.
    pub fn with_certificates(mut self, certificates: Certificates) -> Self {
        self.registry.register_collector(Box::new(certificates));
        self
    }

    /// Adds more metrics.
    pub fn with_collector(mut self, collector: impl Collector) -> Self {
        self.registry.register_collector(Box::new(collector));
        self
    }

    /// Adds the counter of the lines that the access log has dropped.
    pub fn with_access_log(mut self, dropped: Counter) -> Self {
        self.registry.register("access_log_dropped", "Lines that could not be written to the access log", dropped);
        self
    }

    /// The OpenMetrics document.
    pub fn document(&self) -> Result<String, fmt::Error> {
        let mut document = String::new();
        text::encode_registry(&mut document, &self.process)?;
        text::encode(&mut document, &self.registry)?;
        Ok(document)
    }

    /// Counts a request in flight until the returned guard is dropped.
    pub fn request_started(self: &Arc<Self>) -> InFlight {
        self.in_flight.inc();
        InFlight(Arc::clone(self))
    }

    /// The requests whose guards are alive.
    #[must_use]
    pub fn requests_in_flight(&self) -> usize {
        usize::try_from(self.in_flight.get()).unwrap_or(0)
    }

    /// Counts an open connection until the returned guard is dropped.
    pub(crate) fn connection_opened(self: &Arc<Self>) -> OpenConnection {
        self.connections.inc();
        OpenConnection(Arc::clone(self))
    }
}

/// A request in flight.
#[derive(Debug)]
pub struct InFlight(Arc<Metrics>);

/// A request whose response has ended.
#[derive(Clone, Copy, Debug)]
pub struct Completed {
    /// The name of the operation.
    pub operation: &'static str,
    /// The HTTP status.
    pub status: u16,
    /// Time from the request headers to the end of the response.
    pub took: Duration,
    /// Bytes of the request body.
    pub received: u64,
    /// Bytes of the response body.
    pub sent: u64,
}

impl InFlight {
    /// Counts the request as completed.
    pub fn ended(&self, operation: &'static str, status: u16, took: Duration, received: u64, sent: u64) {
        let metrics = &self.0;
        metrics.requests.get_or_create(&OperationStatus { operation, status }).inc();
        metrics.durations.get_or_create(&Operation { operation }).observe(took.as_secs_f64());
        metrics.received.inc_by(received);
        metrics.sent.inc_by(sent);
        if let Some(observer) = &metrics.observer {
            observer(&Completed { operation, status, took, received, sent });
        }
    }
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
