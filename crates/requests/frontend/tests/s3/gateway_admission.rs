//! Which requests a gateway batches, and how it counts its load.

use futures::FutureExt as _;
use gateway::batches::is_small;
use gateway::load::{Load, SAMPLES};
use http_body::SizeHint;

#[test]
fn long_and_slow_requests_stay_out_of_batches() {
    let (expect, key) = (("expect", "100-continue"), ("authorization", "AWS4-HMAC-SHA256 ..."));
    let chunked = [("transfer-encoding", "chunked"), ("x-amz-decoded-content-length", "1024")];
    for (method, target, headers, len, expected) in [
        ("GET", "/b/k", &[][..], Some(0), true),
        ("GET", "/b/k", &[("range", "bytes=0-8388607")][..], Some(0), true),
        ("GET", "/b/k", &[("range", "bytes=8388608-16777215")][..], Some(0), false),
        ("GET", "/_entangle/v1/watch", &[][..], Some(0), false),
        ("PUT", "/_entangle/v1/o/b/k", &[][..], Some(131_072), true),
        ("PUT", "/b/k", &[][..], Some(131_073), false),
        ("PUT", "/b/k", &[][..], None, false),
        ("PUT", "/b/k", &chunked[..], None, true),
        ("PUT", "/b/k", &[expect, key][..], Some(9), true),
        ("PUT", "/b/k", &[expect][..], Some(9), false),
        ("PUT", "/b/k", &[("x-amz-copy-source", "/b/j")][..], Some(0), false),
        ("POST", "/b/k?uploadId=1", &[][..], Some(90), false),
        ("OPTIONS", "*", &[][..], Some(0), false),
    ] {
        let request = http::Request::builder().method(method).uri(target);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let body = len.map_or_else(SizeHint::default, SizeHint::with_exact);
        let head = request.body(()).unwrap().into_parts().0;
        assert_eq!(is_small(&head, &body), expected, "{method} {target} {headers:?} {len:?}");
    }
}

#[tokio::test]
async fn demand_counts_forwarded_and_waiting_requests_and_decays() {
    let load = Load::new(1);
    let slot = load.admit().await;
    let mut waiting = Box::pin(load.admit());
    assert!(waiting.as_mut().now_or_never().is_none());
    load.sample();
    assert_eq!(load.figures().requests_in_flight, 2.0);
    drop((waiting, slot));
    (0..SAMPLES).for_each(|_| load.sample());
    assert_eq!(load.figures().requests_in_flight, 0.0);
}
