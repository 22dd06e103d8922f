//! The admin port of a stateless gateway, and its own metrics.

use std::convert::Infallible;
use std::fmt;
use std::future::{Ready, ready};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use api::gateway::{DirectTraffic, GatewayStatus};
use bodies::direct::DirectVaults;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::Full;
use hyper::body::Incoming;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric as _};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use s3wire::batch::BatchCounters;
use serde_json::json;
use serving::{metrics_response, plain_response};

use crate::load::Load;
use crate::members::{MemberStatus, Members};
use crate::state::State;

#[derive(Clone)]
pub(crate) struct Admin(pub(crate) Arc<State>);

impl hyper::service::Service<Request<Incoming>> for Admin {
    type Response = Response<Full<Bytes>>;
    type Error = Infallible;
    type Future = Ready<Result<Self::Response, Infallible>>;

    fn call(&self, request: Request<Incoming>) -> Self::Future {
        let (state, members) = (&self.0, self.0.members.status());
        let is_ready = !*state.stopped.borrow() && members.iter().any(|member| member.ready);
        let text = |status, text: &'static str| plain_response(status, "text/plain", text);
        ready(Ok(match request.uri().path() {
            _ if !request.method().is_safe() => text(StatusCode::METHOD_NOT_ALLOWED, "The admin port is read-only.\n"),
            "/healthz" => text(StatusCode::OK, "ok\n"),
            "/readyz" if is_ready => text(StatusCode::OK, "ready\n"),
            "/readyz" => text(StatusCode::SERVICE_UNAVAILABLE, "the gateway is draining or reaches no ready member\n"),
            "/metrics" => metrics_response(&state.metrics),
            "/status" => {
                let vaults = state.worker.vaults.as_ref().map(|vaults| vaults.traffic()).map(|traffic| DirectTraffic {
                    read_bytes: traffic.read_bytes,
                    written_bytes: traffic.written_bytes,
                    errors: traffic.errors,
                });
                let (load, members_busy) = (state.load.figures(), are_busy(&members));
                let status = GatewayStatus { ready: is_ready, load, members_busy, members, vaults };
                plain_response(StatusCode::OK, "application/json", json!(status).to_string())
            }
            _ => text(StatusCode::NOT_FOUND, "There are /healthz, /readyz, /metrics and /status.\n"),
        }))
    }
}

/// Whether requests wait because of the members, so that more gateways would not help.
fn are_busy(members: &[MemberStatus]) -> bool {
    members.iter().filter(|member| member.used).all(|member| member.busy)
}

pub(crate) struct LoadCollector {
    pub(crate) load: Arc<Load>,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) batches: Arc<BatchCounters>,
    pub(crate) vaults: Option<Arc<DirectVaults>>,
}

impl fmt::Debug for LoadCollector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("LoadCollector")
    }
}

impl Collector for LoadCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (figures, members) = (self.load.figures(), self.members.status());
        let ready = members.iter().filter(|member| member.ready).count();
        for (name, help, value) in [
            ("gateway_requests_in_flight", "Requests forwarded or queued, mean of 5 s", figures.requests_in_flight),
            ("gateway_queue_delay_seconds", "Wait for admission, mean of 5 s", figures.queue_delay_seconds),
            ("gateway_members_ready", "Connected members that accept requests", ready as f64),
            ("gateway_members_busy", "1 while the members are the bottleneck", f64::from(u8::from(are_busy(&members)))),
        ] {
            let gauge = ConstGauge::new(value);
            gauge.encode(encoder.encode_descriptor(name, help, None, gauge.metric_type())?)?;
        }
        let traffic = self.vaults.as_ref().map(|vaults| vaults.traffic()).unwrap_or_default();
        for (name, help, value) in [
            ("gateway_batches", "Batches of small requests sent to members", self.batches.batches.load(Relaxed)),
            ("gateway_batched_requests", "Requests in those batches", self.batches.requests.load(Relaxed)),
            ("gateway_vault_read_bytes", "Bytes that this gateway read from vaults", traffic.read_bytes),
            ("gateway_vault_written_bytes", "Bytes that this gateway wrote to vaults", traffic.written_bytes),
            ("gateway_vault_errors", "Failures after which a vault was left to the members", traffic.errors),
        ] {
            let counter = ConstCounter::new(value);
            counter.encode(encoder.encode_descriptor(name, help, None, counter.metric_type())?)?;
        }
        Ok(())
    }
}
