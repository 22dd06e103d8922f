//! Backups and restores with a repository whose service fails. The service is another node, behind a relay.

use std::fs::{self, File};
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use testkit::disk::files;

use crate::relay::{Fault, Relay};
use crate::support::{Ended, Place, Serving};

const OBJECT_LEN_MAX: usize = 16 << 20;
const BACKUP: [&str; 3] = ["backup", "--to", "s3://backups/main"];
const RESTORE: [&str; 7] = ["restore", "--from", "s3://backups/main", "--data", "new", "--name", "new"];
const DRILL: [&str; 3] = ["drill", "--from", "s3://backups/main"];

/// A node with the bucket `photos`, and a service for its backups.
struct Setup {
    source: Serving,
    service: Serving,
    relay: Relay,
    place: Place,
    /// The length of each object. Its index is its key.
    lens: Vec<usize>,
}

impl Setup {
    async fn with(lens: Vec<usize>) -> Self {
        let place = Place::new();
        let (source, service) = (place.serve(&[]), place.serve(&["--data", "service"]));
        service.client().create_bucket("backups").await.unwrap();
        let pair = service.credentials();
        let credentials =
            format!("AWS_ACCESS_KEY_ID={}\nAWS_SECRET_ACCESS_KEY={}\n", pair.access_key(), pair.secret_key());
        fs::write(place.path("store.env"), credentials).unwrap();
        fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
        let client = &source.client();
        client.create_bucket("photos").await.unwrap();
        let put = |(index, len): (usize, usize)| async move {
            while let Err(error) = client.put_object("photos", &index.to_string(), body(index, len)).await {
                assert!(error.is_retryable(), "{error}");
            }
        };
        futures::stream::iter(lens.iter().copied().enumerate()).for_each_concurrent(4, put).await;
        Self { relay: Relay::to(service.endpoint()), source, service, place, lens }
    }

    fn command(&self, arguments: &[&str], more: &[&str]) -> Command {
        let mut command = self.place.command(&[&["--json"], arguments, more].concat());
        command.args(["--key-file", "backup.key", "--store-credentials", "store.env"]);
        command.args(["--store-endpoint", &self.relay.endpoint]).env("AWS_EC2_METADATA_DISABLED", "true");
        if arguments == BACKUP {
            command.args(["--endpoint", self.source.endpoint(), "--keys", "data-keys"]);
        }
        command
    }

    /// Runs a command that must succeed, however long it takes.
    fn run(&self, arguments: &[&str], more: &[&str]) -> Value {
        let output = self.command(arguments, more).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        serde_json::from_slice(&output.stdout).unwrap()
    }

    async fn check_restored(&self) {
        let node = self.place.serve(&["--data", "new", "--mesh", "127.0.0.1:0"]);
        let client = node.client();
        for (index, len) in self.lens.iter().enumerate() {
            let read = client.read_object("photos", &index.to_string(), OBJECT_LEN_MAX).await.unwrap();
            assert!(read == body(index, *len), "object {index}");
        }
    }
}

/// Random bytes, of which no two chunks are equal.
fn body(index: usize, len: usize) -> Vec<u8> {
    static NOISE: LazyLock<Vec<u8>> = LazyLock::new(|| {
        (0..OBJECT_LEN_MAX >> 16).map(|_| node::keys::random::<{ 1 << 16 }>()).collect::<Vec<_>>().concat()
    });
    let mut body = NOISE[..len].to_vec();
    body.chunks_mut(1 << 20).for_each(|piece| piece[..8].copy_from_slice(&(index as u64).to_be_bytes()));
    body
}

/// Fails every request for 2 s, from the first one that contains `trigger` on. Counts them.
fn outage(trigger: &'static str, failed: &Arc<AtomicU64>) -> impl FnMut(&str, u64) -> Fault + use<> {
    let (mut began, failed) = (None, failed.clone());
    move |line, _| {
        began = began.or_else(|| line.contains(trigger).then(Instant::now));
        if began.is_none_or(|began| began.elapsed() > Duration::from_secs(2)) {
            return Fault::None;
        }
        failed.fetch_add(1, Ordering::SeqCst);
        Fault::Status(503)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn backup_pruning_and_restore_outlast_two_seconds_of_503() {
    let (setup, failed) = (Setup::with(vec![200_000; 4]).await, Arc::new(AtomicU64::new(0)));
    let run = |trigger, arguments: &[&str], more: &[&str]| {
        setup.relay.plan(outage(trigger, &failed));
        let report = setup.run(arguments, more);
        assert!(failed.swap(0, Ordering::SeqCst) > 0, "{trigger}");
        report
    };
    let first = run("PUT /backups/main/blobs/", &BACKUP, &[]);
    let second = run("GET /backups/main/blobs/", &BACKUP, &["--verify"]);
    assert_eq!(second["report"]["verified"]["intact"][0], first["report"]["id"]);
    let third = run("/locks/prune-", &BACKUP, &["--keep", "1"]);
    assert_eq!(third["pruned"]["backups"].as_array().unwrap().len(), 2);
    run("GET /backups/main/blobs/", &RESTORE, &[]);
    setup.check_restored().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_request_is_retried_and_a_slow_one_is_not_cut_off() {
    let setup = Setup::with(vec![1 << 20]).await;
    // The listing of blobs breaks off, and the service stores a blob without saying so.
    let mut faults = vec![("blobs%2F", Fault::Cut(300)), ("PUT /backups/main/blobs/", Fault::Stall(0))];
    let left = Arc::new(AtomicU64::new(2));
    let counter = left.clone();
    setup.relay.plan(move |line, _| {
        let Some(at) = faults.iter().position(|(trigger, _)| line.contains(trigger)) else { return Fault::None };
        counter.fetch_sub(1, Ordering::SeqCst);
        faults.remove(at).1
    });
    setup.run(&BACKUP, &["--store-timeout", "1s"]);
    assert_eq!(left.load(Ordering::SeqCst), 0);
    // Both a response and its body stall once. Then the object takes over 6 s, more than three time-outs would allow.
    let mut stalls = vec![Fault::Stall(10), Fault::Stall(0)];
    setup.relay.plan(move |_, _| stalls.pop().unwrap_or(Fault::Slow(Duration::from_millis(100))));
    setup.relay.take_response_bytes();
    setup.run(&RESTORE, &["--store-timeout", "1s"]);
    assert!(setup.relay.take_response_bytes() < 2 << 20);
    setup.check_restored().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_that_is_killed_twice_resumes() {
    restore_with_faults(32_000_000).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs three times RESTORE_BYTES of disk space; the default is 1 GB"]
async fn a_large_restore_that_is_killed_twice_resumes() {
    restore_with_faults(std::env::var("RESTORE_BYTES").map_or(1_000_000_000, |text| text.parse().unwrap())).await;
}

/// One request in ten fails, and the command is killed after one third and after two thirds.
#[allow(clippy::print_stderr, reason = "the figures are the result")]
async fn restore_with_faults(total_len: usize) {
    // A tenth of the bytes are small objects, which a backup holds in its metadata.
    let (small, large) = (100_000, (total_len / 200).min(OBJECT_LEN_MAX));
    let mut lens = vec![small; total_len / 10 / small];
    lens.extend(vec![large; (total_len / 10 * 9).div_ceil(large)]);
    let setup = Setup::with(lens).await;
    let size = setup.run(&BACKUP, &[])["report"]["bytes"].as_u64().unwrap();
    setup.relay.take_response_bytes();

    let counters = Arc::new([const { AtomicU64::new(0) }; 4]);
    let ([requests, failed, kill_at, held], shared) = (&*counters, counters.clone());
    setup.relay.plan(move |_, bytes| {
        let [requests, failed, kill_at, held] = &*shared;
        if bytes >= kill_at.load(Ordering::SeqCst) {
            held.store(1, Ordering::SeqCst);
            return Fault::Stall(0);
        }
        if requests.fetch_add(1, Ordering::SeqCst) % 10 != 9 {
            return Fault::None;
        }
        match failed.fetch_add(1, Ordering::SeqCst) {
            number if number % 200 == 199 => Fault::Stall(50_000),
            number => [Fault::Status(503), Fault::Cut(50_000), Fault::Status(500), Fault::Reset][number as usize % 4],
        }
    });
    let began = Instant::now();
    for third in 1..=2 {
        kill_at.store(size * third / 3, Ordering::SeqCst);
        held.store(0, Ordering::SeqCst);
        let errors = File::create(setup.place.path("errors")).unwrap();
        let mut child = setup.command(&RESTORE, &[]).stdout(errors).stderr(Stdio::null()).spawn().unwrap();
        while held.load(Ordering::SeqCst) == 0 {
            assert!(child.try_wait().unwrap().is_none(), "{:?}", fs::read_to_string(setup.place.path("errors")));
            std::thread::sleep(Duration::from_millis(5));
        }
        child.kill().unwrap();
        child.wait().unwrap();
        let serve = ["serve", "--data", "new", "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off", "--bootstrap"];
        let refused = setup.place.run(&[&serve[..], &["--mesh", "127.0.0.1:0"]].concat());
        assert!(refused.sentence().contains("unfinished restore"), "{refused:?}");
    }
    kill_at.store(u64::MAX, Ordering::SeqCst);
    assert_eq!(setup.run(&RESTORE, &[])["report"]["resumed"], true);
    let downloaded = setup.relay.take_response_bytes();
    eprintln!(
        "backup of {size} bytes in {} objects; {downloaded} bytes downloaded ({:.3} times); {failed:?} of {requests:?} requests failed; {:.0?}",
        setup.lens.len(),
        downloaded as f64 / size as f64,
        began.elapsed()
    );
    assert!(downloaded * 10 <= size * 13, "{downloaded} of {size}");
    setup.check_restored().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verify_names_a_backup_with_a_damaged_manifest_and_nothing_is_deleted() {
    let place = Place::new();
    let node = place.serve(&[]);
    fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let flags =
        ["--to", "repository", "--key-file", "backup.key", "--endpoint", node.endpoint(), "--keys", "data-keys"];
    let back_up = |more: &[&str]| -> Ended { place.run(&[&["backup"], &flags[..], more].concat()) };
    let first = back_up(&["--json"]).json()["report"]["id"].as_str().unwrap().to_owned();
    let manifest = place.path("repository/backups").join(&first);
    File::options().write(true).open(&manifest).unwrap().set_len(40).unwrap();
    let before = files(&place.path("repository"));

    let verified = back_up(&["--verify", "--keep", "1"]);
    assert!(verified.code == 3 && verified.out.contains(&format!("{first}: its manifest is damaged")), "{verified:?}");
    let pruned = back_up(&["--keep", "1"]);
    assert!(pruned.code == 3 && pruned.sentence().contains(&format!("backups/{first}")), "{pruned:?}");
    assert!(before.iter().all(|path| path.exists()));
    let listed = place.run(&["--json", "restore", "--from", "repository", "--key-file", "backup.key", "--list"]).json();
    assert!(listed["unreadable"][0] == *first && listed["backups"].as_array().unwrap().len() == 2, "{listed}");

    fs::remove_file(manifest).unwrap();
    let healthy = back_up(&["--verify", "--keep", "1", "--json"]);
    assert!(healthy.code == 0 && healthy.json()["pruned"]["backups"].as_array().unwrap().len() == 2, "{healthy:?}");
}

#[test]
fn pruning_deletes_what_a_killed_backup_has_left_in_a_directory() {
    let place = Place::new();
    let node = place.serve(&[]);
    fs::write(place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    let flags =
        ["--to", "repository", "--key-file", "backup.key", "--endpoint", node.endpoint(), "--keys", "data-keys"];
    let back_up = |more: &[&str]| place.run(&[&["--json", "backup"], &flags[..], more].concat());
    assert_eq!(back_up(&[]).code, 0);
    let first = |directory| files(&place.path("repository").join(directory)).remove(0);
    let left = [first("blobs"), first("backups"), place.path("repository/blobs/notes")];
    let left = left.map(|file| format!("{}#1", file.display()));
    for file in &left {
        fs::write(file, "half").unwrap();
    }

    let pruned = back_up(&["--verify", "--keep", "2"]);
    assert!(pruned.code == 0 && pruned.json()["pruned"]["bytes"] == 8, "{pruned:?}");
    assert_eq!(left.map(|file| fs::exists(file).unwrap()), [false, false, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_credentials_file_may_name_the_endpoint_and_uploads_have_a_checksum() {
    let setup = Setup::with(vec![100]).await;
    let (file, service) = (setup.place.path("store.env"), setup.service.client());
    let commented = fs::read_to_string(&file).unwrap().replace('\n', " # a comment\r\n");
    for (setting, has_checksum) in [("", true), ("AWS_CHECKSUM_ALGORITHM=none", false)] {
        fs::write(&file, format!("{commented}{setting}")).unwrap();
        let path = format!("/backups/main/backups/{}", setup.run(&BACKUP, &[])["report"]["id"].as_str().unwrap());
        let (name, value) = ("x-amz-checksum-mode".parse().unwrap(), "ENABLED".parse().unwrap());
        let head = service.send_ok(client::Request::new(http::Method::HEAD, path).header(name, value)).await.unwrap();
        assert_eq!(!head.header("x-amz-checksum-sha256").is_empty(), has_checksum);
    }
    fs::write(&file, format!("{commented}AWS_ENDPOINT_URL={}/", setup.service.endpoint())).unwrap();
    let conflict = Ended::of(setup.command(&DRILL, &[]));
    assert!(conflict.code == 2 && conflict.out.contains("names another endpoint"), "{conflict:?}");
    let drilled =
        setup.place.run(&[&DRILL[..], &["--key-file", "backup.key", "--store-credentials", "store.env"]].concat());
    assert_eq!(drilled.code, 0, "{drilled:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_interrupted_drill_leaves_no_copy_behind() {
    let setup = Setup::with(vec![200_000]).await;
    setup.run(&BACKUP, &[]);
    let copies = || {
        let names = fs::read_dir(setup.place.path("")).unwrap().map(|entry| entry.unwrap().file_name());
        names.filter(|name| name.to_string_lossy().starts_with("entangle-drill-")).count()
    };
    for (signal, left) in [(Signal::TERM, 0), (Signal::KILL, 1)] {
        let stalls = Arc::new(AtomicU64::new(0));
        let counter = stalls.clone();
        setup.relay.plan(move |line, _| {
            let is_first = line.contains("/blobs/") && counter.fetch_add(1, Ordering::SeqCst) == 0;
            if is_first { Fault::Stall(0) } else { Fault::None }
        });
        let mut child = setup.command(&DRILL, &["--store-timeout", "1h"]).stdout(Stdio::null()).spawn().unwrap();
        testkit::wait::until(async || stalls.load(Ordering::SeqCst) > 0).await;
        setup.run(&DRILL, &[]);
        assert_eq!(copies(), 1, "a second drill leaves the copy of a running one alone");
        kill_process(Pid::from_child(&child), signal).unwrap();
        assert!(!child.wait().unwrap().success());
        assert_eq!(copies(), left);
    }
    setup.run(&DRILL, &[]);
    assert_eq!(copies(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_that_reuses_archived_blobs_is_not_complete_until_it_is_verified() {
    let setup = Setup::with(vec![200_000]).await;
    setup.run(&BACKUP, &[]);
    let mut written = std::collections::BTreeSet::new();
    setup.relay.plan(move |line, _| {
        written.extend(line.strip_prefix("PUT /backups/main/blobs/").map(str::to_owned));
        let is_old = line.strip_prefix("GET /backups/main/blobs/").is_some_and(|name| !written.contains(name));
        if is_old { Fault::Forbidden("InvalidObjectState") } else { Fault::None }
    });
    let reusing = Ended::of(setup.command(&BACKUP, &["--keep", "1"]));
    let report = reusing.json();
    assert!(reusing.code == 3 && report["report"]["archived"] == true && report["pruned"].is_null(), "{reusing:?}");
    let drilled = Ended::of(setup.command(&DRILL, &[]));
    assert!(drilled.code == 1 && drilled.out.contains("archive tier"), "{drilled:?}");
    setup.run(&BACKUP, &["--verify", "--keep", "1"]);
    setup.run(&DRILL, &[]);
}
