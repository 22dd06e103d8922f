//! Copies and transactions that race changes of their source, in a bucket that the model does not hold.

use anyhow::Result;
use client::Request;
use http::Method;
use serde_json::json;
use tokio::task::JoinHandle;

use super::keys::write_private;
use crate::product::deployment::s3::{FIRST_SECRET, Headers as _, content, delete, get, put};
use crate::product::model::access::ADMIN;
use crate::product::model::verdict::Check;
use crate::product::plan::Step;
use crate::product::run::{INLINE_LEN_MAX, Run};

/// Clients that copy at the same time.
const COPIERS: usize = 3;
/// Copies of each client. The source changes twice as often.
const ROUNDS: usize = 12;

/// The source alternates between a version that the copier may read and one that it may not. No copy may hold the second.
pub(super) fn copies(run: &mut Run, step: &Step) -> Result<()> {
    run.live.heal()?;
    let name = format!("race{}", run.model.serial());
    set_up(run, step, &name)?;
    let size = if step.get("size") == "large" { INLINE_LEN_MAX + 1 } else { 100 };
    let version = |size, tag| put(&format!("{name}/source"), content(size)).with("x-amz-tagging", tag);
    let (allowed, denied) = (version(size, "scan=clean"), version(size + 1, "scan=pending"));

    run.live.must(&allowed)?;
    let reply = run.live.send(&name, &copy(step, &name, "copy/first"))?;
    run.note(&name, Check::Access.that(reply.is_ok(), "a permitted copy is refused", reply));
    let mut clients =
        vec![send_all(run, ADMIN, (0..ROUNDS).flat_map(|_| [denied.clone(), allowed.clone()]).collect())?];
    for copier in 0..COPIERS {
        let requests = (0..ROUNDS).map(|round| copy(step, &name, &format!("copy/{copier}-{round}")));
        clients.push(send_all(run, &name, requests.collect())?);
    }
    let host = run.live.host.clone();
    for client in clients {
        host.runtime.block_on(async { tokio::time::timeout(host.timeout, client).await })??;
    }
    for key in run.live.objects(&name)?.into_keys().filter(|key| key != "source") {
        let body = run.live.must(&get(&format!("{name}/{key}")))?.body;
        run.note(
            &name,
            Check::Access.that(body == allowed.body, "a copy holds bytes that were denied", (key, body.len())),
        );
    }
    run.live.require(&format!("keys remove {name}"))?;
    run.live.purge(&name, "")?;
    run.live.send(ADMIN, &delete(&name)).map(drop)
}

/// Creates a bucket and an access key of the same name.
fn set_up(run: &mut Run, step: &Step, name: &str) -> Result<()> {
    run.live.send(ADMIN, &put(name, ""))?;
    if step.has("encrypt") {
        let rule = "<ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256</SSEAlgorithm></ApplyServerSideEncryptionByDefault>";
        let document =
            format!("<ServerSideEncryptionConfiguration><Rule>{rule}</Rule></ServerSideEncryptionConfiguration>");
        run.live.must(&put(name, document).query("encryption", ""))?;
    }
    let read = json!({
        "Effect": "Allow",
        "Action": ["s3:GetObject", "s3:GetObjectTagging"],
        "Resource": format!("arn:aws:s3:::{name}/source"),
        "Condition": { "StringEquals": { "s3:ExistingObjectTag/scan": "clean" } },
    });
    let write = json!({ "Effect": "Allow", "Action": "s3:*", "Resource": format!("arn:aws:s3:::{name}/copy/*") });
    write_private(run, "race.json", &json!({ "Version": "2012-10-17", "Statement": [read, write] }).to_string())?;
    write_private(run, "secret", FIRST_SECRET)?;
    run.live.require(&format!("keys add {name} --secret-file ../secret --policy ../race.json")).map(drop)
}

fn copy(step: &Step, bucket: &str, key: &str) -> Request {
    if step.get("by") == "copy" {
        return put(&format!("{bucket}/{key}"), "").with("x-amz-copy-source", &format!("/{bucket}/source"));
    }
    let copy = json!({ "source": { "bucket": bucket, "key": "source" }, "bucket": bucket, "key": key });
    Request::new(Method::POST, "/_entangle/v1/txn").body(json!({ "operations": [{ "copy": copy }] }).to_string())
}

/// Sends the requests one after the other, in the background. Any of them may be refused; only what is stored counts.
fn send_all(run: &mut Run, actor: &str, requests: Vec<Request>) -> Result<JoinHandle<()>> {
    let endpoint = run.live.next_endpoint();
    let client = run.live.clients.get(&endpoint, actor)?;
    Ok(run.live.host.runtime.spawn(async move {
        for request in requests {
            if let Ok(response) = client.send(request).await {
                // A slow copy ends only with its response's body.
                let _ = response.bytes(usize::MAX).await;
            }
        }
    }))
}
