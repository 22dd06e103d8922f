//! A group with plain keys beside a sealed root.

use testkit::ports::free_address;
use testkit::wait::blocking;

use super::{back_up, done, filled, save_token, words};
use crate::support::Ended;

#[tokio::test]
async fn a_plain_group_beside_a_sealed_one_is_degraded_and_is_restored_only_on_request() {
    let mut cluster = filled(&[("root", 1), ("eu", 1)]).await;
    done(&back_up(&cluster, ""));
    save_token(&cluster, "root-1");
    let recovery = cluster.place.run(&["seal", "recovery-key", "recovery.key"]).out;
    let service = "--kms-command=/bin/sh,-c,if [ $0 = wrap ]; then base64; else base64 -d; fi";
    cluster.stop("root-1");
    let flags = ["--kms-service=command", service, "--seal-key=main", "--seal-recovery", recovery.trim()];
    cluster.restart("root-1", &flags).await;
    blocking(|| {
        let mut status = cluster.place.command(&["status", "--keys", "root-1-keys"]);
        status.env("ENTANGLE_ENDPOINT", cluster.endpoint("root-1")).env("ENTANGLE_SEAL_RECOVERY_FILE", "recovery.key");
        Ended::of(status).provided(|ended| ended.out.contains("the keys of the group are not sealed"))
    });

    cluster.kill("eu-1");
    let text = format!("restore --from repository --key-file backup.key --data new --mesh {}", free_address());
    let line = [words(&text), words("--group eu --region eu-region --join @token")].concat();
    let refused = cluster.place.run(&line);
    assert!(refused.code == 1 && refused.err.contains("ENTANGLE_SEAL_KEY=off"), "{refused:?}");
    assert!(!cluster.place.path("new-keys/cluster.key").exists());
    let mut plain = cluster.place.command(&line);
    plain.env("ENTANGLE_SEAL_KEY", "off");
    Ended::of(plain).succeeded().unwrap();
}
