//! The `process_` metrics of Prometheus client libraries, the build, and the expiry of certificates. Nodes and gateways export them.

use std::{fmt, fs};

use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use rustix::process::{Resource, getrlimit};
use rustix::time::{ClockId, clock_gettime};

use crate::tls::Tls;

/// The unit of times in `/proc`, which Linux fixes at this value.
const TICKS_PER_SECOND: f64 = 100.0;

/// Its names have no `entangle_` prefix, so it needs a registry without one.
#[derive(Debug)]
pub(crate) struct ProcessCollector {
    started_s: Option<f64>,
}

impl ProcessCollector {
    pub(crate) fn new() -> Self {
        Self { started_s: started_s() }
    }
}

impl Collector for ProcessCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let cpu = clock_gettime(ClockId::ProcessCPUTime);
        encoder
            .encode_descriptor("process_cpu_seconds", "User and system CPU time", None, Counter)?
            .encode_counter::<[(&str, &str); 0], _, u64>(&(cpu.tv_sec as f64 + cpu.tv_nsec as f64 / 1e9), None)?;
        let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
        let bytes = |name| field(&status, name).map(|kib| kib * 1024.0);
        let open = fs::read_dir("/proc/self/fd").ok().map(|entries| entries.count() as f64);
        for (name, help, value) in [
            ("process_resident_memory_bytes", "Resident memory", bytes("VmRSS:")),
            ("process_virtual_memory_bytes", "Virtual memory", bytes("VmSize:")),
            ("process_threads", "Threads", field(&status, "Threads:")),
            ("process_open_fds", "Open file descriptors", open),
            ("process_max_fds", "Limit on file descriptors", getrlimit(Resource::Nofile).current.map(|max| max as f64)),
            ("process_start_time_seconds", "Start of the process, in Unix time", self.started_s),
        ] {
            if let Some(value) = value {
                encoder.encode_descriptor(name, help, None, Gauge)?.encode_gauge(&value)?;
            }
        }
        encoder
            .encode_descriptor("entangle_build_info", "Always 1; the label names the release", None, Gauge)?
            .encode_family(&[("version", env!("CARGO_PKG_VERSION"))])?
            .encode_gauge(&1_i64)
    }
}

/// The certificates that a process has.
pub struct Certificates {
    /// The certificate of the S3 port.
    pub s3: Option<Tls>,
    /// The certificate of the admin port.
    pub admin: Option<Tls>,
    /// The certificate of the website port.
    pub website: Option<Tls>,
    /// Returns when the node's mesh certificate expires, in Unix seconds.
    pub mesh: Option<Box<dyn Fn() -> Option<u64> + Send + Sync>>,
}

impl fmt::Debug for Certificates {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Certificates")
    }
}

impl Collector for Certificates {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "When a certificate in use expires, in Unix time";
        let mut family = encoder.encode_descriptor("certificate_expiry_timestamp_seconds", help, None, Gauge)?;
        for (name, expires_s) in [
            ("s3", self.s3.as_ref().and_then(Tls::expires_s)),
            ("admin", self.admin.as_ref().and_then(Tls::expires_s)),
            ("website", self.website.as_ref().and_then(Tls::expires_s)),
            ("mesh", self.mesh.as_ref().and_then(|expires_s| expires_s())),
        ] {
            if let Some(expires_s) = expires_s {
                family.encode_family(&[("certificate", name)])?.encode_gauge(&(expires_s as f64))?;
            }
        }
        Ok(())
    }
}

/// The number after `name` on a line of a file in `/proc`.
fn field(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next()?.parse().ok())
}

fn started_s() -> Option<f64> {
    let booted_s = field(&fs::read_to_string("/proc/stat").ok()?, "btime")?;
    // Field 22 of proc_pid_stat(5). Field 2 is the program's name in parentheses, which may contain spaces.
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let ticks: f64 = stat.rsplit_once(')')?.1.split_whitespace().nth(19)?.parse().ok()?;
    Some(booted_s + ticks / TICKS_PER_SECOND)
}
