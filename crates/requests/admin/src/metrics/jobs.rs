//! The background jobs, as metrics. Their label is `name`, because Prometheus sets `job` itself.

use std::fmt;

use node::JobStatus;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::MetricType::{self, Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;

pub(super) fn encode(jobs: &[JobStatus], encoder: &mut DescriptorEncoder<'_>) -> fmt::Result {
    let mut family = |name: &str, help: &str, kind: MetricType, value: fn(&JobStatus) -> u64| -> fmt::Result {
        let mut family = encoder.encode_descriptor(name, help, None, kind)?;
        for job in jobs {
            let labels = [("name", job.name)];
            let mut metric = family.encode_family(&labels)?;
            match kind {
                Counter => ConstCounter::new(value(job)).encode(metric)?,
                _ => metric.encode_gauge(&i64::try_from(value(job)).unwrap_or(i64::MAX))?,
            }
        }
        Ok(())
    };
    family("job_faulty", "1 while a job is failing, panicked or stalled", Gauge, |job| job.state.is_fault().into())?;
    family("job_progress", "Pieces of work that a job has done", Counter, |job| job.progress)?;
    family("job_failures", "Steps of a job that failed or panicked", Counter, |job| job.failures)?;
    family("job_panics", "Steps of a job that panicked", Counter, |job| job.panics)?;
    family("job_last_success_timestamp_seconds", "When a job last succeeded, or 0", Gauge, |job| {
        job.last_success_ms.unwrap_or(0) / 1000
    })?;
    family("job_last_error_timestamp_seconds", "When a job last failed, or 0", Gauge, |job| {
        job.last_error.as_ref().map_or(0, |(at_ms, _)| at_ms / 1000)
    })
}
