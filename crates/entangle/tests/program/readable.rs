//! What people read: `status`, the commands that show one thing, error messages, and the better names of commands.

use client::Request;
use http::Method;
use serde_json::json;
use testkit::ports::free_address;
use testkit::wait::blocking;

use crate::support::{Ended, Place, Serving};

/// The lines of a small terminal.
const SCREEN_LINES: usize = 24;

fn offline(place: &Place, line: &str) -> Ended {
    place.run(&line.split(' ').collect::<Vec<_>>())
}

fn run(place: &Place, node: &Serving, line: &str) -> Ended {
    offline(place, &format!("{line} --endpoint {} --keys data-keys", node.endpoint()))
}

/// Whether the output has these words in sequence, however they are aligned.
fn says(ended: &Ended, words: &str) -> bool {
    ended.out.split_whitespace().collect::<Vec<_>>().join(" ").contains(words)
}

/// Three members in three regions, of which only `paris` may hold leases.
fn three_regions(place: &Place) -> [Serving; 3] {
    let mesh = free_address();
    offline(place, &format!("cluster init --data data --name first --region london --mesh {mesh}"))
        .succeeded()
        .unwrap();
    let first = place.serve(&["--mesh", &mesh, "--leases-hold=false"]);
    let [second, third] = [("second", "paris", "true"), ("third", "rome", "false")].map(|(name, region, hold)| {
        let token = offline(place, "cluster token --member --data data").succeeded().unwrap().out;
        let mesh = free_address();
        let flags = ["--data", name, "--name", name, "--region", region, "--mesh", &mesh];
        let node =
            Serving::start(place, &flags, &[("ENTANGLE_JOIN", token.trim_end()), ("ENTANGLE_LEASES_HOLD", hold)]);
        blocking(|| run(place, &node, "status").succeeded());
        node
    });
    [first, second, third]
}

#[test]
fn status_fits_a_screen_and_begins_with_the_problems() {
    let place = Place::new();
    let [first, _second, third] = three_regions(&place);
    let until = |line: &str, words: &str| blocking(|| run(&place, &first, line).provided(|ended| says(ended, words)));
    let fits = |ended: &Ended| ended.out.lines().count() <= SCREEN_LINES;

    let healthy = blocking(|| run(&place, &first, "status --check").provided(|ended| ended.code == 0 && fits(ended)));
    let cluster = run(&place, &first, "status --json").json()["status"]["cluster"].take();
    let cluster = cluster.as_str().unwrap();
    assert!(!healthy.out.contains(cluster) && !healthy.out.contains("holds the permit"), "{healthy:?}");
    until("status --verbose", &format!("cluster {cluster}"));

    until("bucket create box --if-absent", "s3://box");
    until(
        "cluster range s3://box --leases everyone",
        "leased by every member except first, third (--leases-hold=false)",
    );
    until("cluster zone s3://box --leases third", "not leased: it is assigned to third");

    until("cluster maintenance begin third", "may be stopped");
    let advice = "run `entangle cluster maintenance end third`";
    for line in ["status", "cluster status", "cluster maintenance end second"] {
        until(line, &format!("third holds the permit; once it is ready again, {advice}"));
    }
    let refused = blocking(|| {
        run(&place, &first, "cluster maintenance begin second").provided(|ended| ended.err.contains(advice))
    });
    assert!(refused.code == 1 && refused.sentence().contains("third holds the maintenance permit"), "{refused:?}");
    until("cluster maintenance end third", "any more");

    third.kill();
    let degraded = blocking(|| {
        run(&place, &first, "status").provided(|ended| {
            let is_first = ended.out.lines().take(6).any(|line| line.contains("third is unreachable (start it"));
            is_first && fits(ended) && ended.out.starts_with("Cluster degraded")
        })
    });
    assert!(says(&degraded, "run `entangle up` on a member"), "{degraded:?}");
    assert!(says(&degraded, "--name third --region rome") && !says(&degraded, "replace third"), "{degraded:?}");
    blocking(|| {
        run(&place, &first, "cluster status --check").provided(|ended| {
            ended.code == 1 && says(ended, "first london full ready") && says(ended, "third rome full not responding")
        })
    });
}

#[tokio::test]
async fn a_bucket_is_shown_with_its_settings_and_what_is_forbidden_is_unknown() {
    let place = Place::new();
    let node = place.serve(&[]);
    let (client, run) = (node.client(), |line: &str| run(&place, &node, line));
    client.create_bucket("box").await.unwrap();
    let plain = run("bucket show box").succeeded().unwrap();
    let settings =
        "public no policy none versioning off object lock none encryption none lifecycle none CORS none website none";
    assert!(says(&plain, settings) && says(&plain, "(the cluster default) snapshots none"), "{plain:?}");

    for (setting, document) in [
        ("versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"),
        (
            "object-lock",
            "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled><Rule><DefaultRetention>\
             <Mode>GOVERNANCE</Mode><Days>30</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
        ),
        (
            "encryption",
            "<ServerSideEncryptionConfiguration><Rule><ApplyServerSideEncryptionByDefault><SSEAlgorithm>AES256\
             </SSEAlgorithm></ApplyServerSideEncryptionByDefault></Rule></ServerSideEncryptionConfiguration>",
        ),
        (
            "lifecycle",
            "<LifecycleConfiguration><Rule><Filter/><Status>Disabled</Status><Expiration><Days>9</Days></Expiration>\
             </Rule></LifecycleConfiguration>",
        ),
        (
            "cors",
            "<CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>GET</AllowedMethod></CORSRule>\
             </CORSConfiguration>",
        ),
    ] {
        client.send_ok(Request::new(Method::PUT, "/box").query(setting, "").body(document)).await.unwrap();
    }
    run("bucket quota box --objects 9").succeeded().unwrap();
    run("snapshot create box v1").succeeded().unwrap();
    let shown = run("bucket show s3://box").succeeded().unwrap();
    for words in [
        "of 9",
        "versioning enabled",
        "retained for 30 days, in governance mode",
        "encryption SSE-S3",
        "lifecycle 1 rule, 1 disabled",
        "CORS 1 rule",
        "snapshots 1, the newest",
    ] {
        assert!(says(&shown, words), "no {words:?} in {shown:?}");
    }
    let document = run("bucket show box --json").json();
    assert_eq!((&document["versioning"], &document["unknown"]), (&json!("enabled"), &json!({})), "{document}");
    assert_eq!(run("bucket show other").code, 4);

    let key = run("keys add reader --allow read:box --json").json();
    let mut command = place.command(&["bucket", "show", "box", "--endpoint", node.endpoint()]);
    command.env("ENTANGLE_ACCESS_KEY", "reader").env("ENTANGLE_SECRET_KEY", key["secret_key"].as_str().unwrap());
    let limited = Ended::of(command).succeeded().unwrap();
    assert!(says(&limited, "placement unknown: this access key may not read it"), "{limited:?}");
}

#[test]
fn if_absent_can_be_repeated_and_errors_name_what_was_typed() {
    let place = Place::new();
    let node = place.serve(&[]);
    let run = |line: &str| run(&place, &node, line);
    std::fs::write(place.path("secret"), "a-long-secret").unwrap();
    std::fs::write(place.path("other"), "another-long-secret").unwrap();
    for is_new in [true, false] {
        for line in ["bucket create box", "keys add app --allow write:s3://box/ --secret-file secret"] {
            let ended = run(&format!("{line} --if-absent --json")).succeeded().unwrap();
            assert_eq!(ended.json()["created"], is_new, "{ended:?}");
        }
    }
    assert_eq!(run("keys add app --if-absent --allow write:s3://box/").succeeded().unwrap().err, "");

    for (line, code, expected) in [
        ("keys add app --if-absent --secret-file other", 1, "with another secret"),
        ("keys add app --if-absent --admin", 1, "with other rights"),
        ("keys add app --if-absent --expires 30d", 1, "never expires"),
        ("bucket create box", 1, "exists"),
        ("bucket create box --if-absent --location europe", 1, "not listed in the location europe"),
        ("bucket create Photos", 1, "`Photos` is not a valid bucket name: use 3 to 63 lower-case letters"),
        ("bucket create a..b", 1, "avoid `..`"),
        ("keys show ppa", 4, "there is no access key `ppa`; see `entangle keys list`"),
        ("keys rotate ppa", 4, "there is no access key `ppa`"),
        ("keys disable ppa", 4, "there is no access key `ppa`"),
        ("keys remove ppa", 4, "there is no access key `ppa`"),
    ] {
        let ended = run(line);
        assert!(ended.code == code && ended.sentence().contains(expected), "{line}: {ended:?}");
    }
    run("keys add app --if-absent --secret-file secret").succeeded().unwrap();
    run("keys disable app").succeeded().unwrap();
    assert!(run("keys add app --if-absent").sentence().contains("is disabled"));
}

#[tokio::test]
async fn new_names_and_commands_agree_with_the_old_ones() {
    let place = Place::new();
    let node = place.serve(&[]);
    let (done, local) = (
        |line: &str| run(&place, &node, line).succeeded().unwrap(),
        |line: &str| offline(&place, line).succeeded().unwrap().out,
    );
    for line in
        ["bucket add old", "bucket remove old", "keys create app --monitor", "keys delete app", "bucket add box"]
    {
        done(line);
    }
    assert!(says(&done("cluster status"), "r1 us-east-1 full ready"));
    node.client().put_object("box", "a key", "hello").await.unwrap();
    let receipt = node.client().receipt("box", "a key", None).await.unwrap();
    std::fs::write(place.path("receipt"), receipt).unwrap();
    done("ledger trust-file --out trusted");
    let verified = local("receipt verify receipt --trust-file trusted");
    assert!(verified.starts_with("Verified: s3://box/a%20key, 5 bytes, written at 20"), "{verified}");
    assert!(verified.ends_with("signed by 1 of 1 member.\n"), "{verified}");
    assert!(local("receipt verify receipt --policy trusted --verbose").contains("content digest"));

    std::fs::write(place.path("key"), "0123456789abcdef".repeat(4)).unwrap();
    done("backup --to repository --key-file key");
    for flags in ["--from repository --key-file key", "--from repository --key-file key --json"] {
        assert_eq!(local(&format!("backup list {flags}")), local(&format!("restore --list {flags}")));
    }
    for line in ["backup", "backup list", "backup --to repository list --from repository --key-file key"] {
        assert_eq!(offline(&place, line).code, 2, "{line}");
    }

    assert!(local("version").starts_with(&local("--version")));
    assert!(!local("help").contains("kme") && local("kme --help").contains("--simulate"));
}
