//! Witnesses: a node has its ledger cosigned, receipts say so, and a ledger that was set back is noticed.

use std::fs;
use std::time::{Duration, Instant};

use http::{HeaderName, HeaderValue, Method};
use serde_json::Value;
use testkit::ports::free_address;
use testkit::wait::{ensure, eventually};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use crate::cluster::{change, token_of};
use crate::support::{Ended, Place, Serving};

const WAIT: HeaderName = HeaderName::from_static("x-entangle-wait");

impl Place {
    /// Starts a witness in a folder of this place, at an address of its own or the one that it had.
    pub(crate) fn witness(&self, dir: &str, listen: &str) -> Serving {
        let command = self.command(&["--json", "witness", "--dir", dir, "--listen", listen]);
        Serving::spawn(command, self.path(&format!("{dir}-log")))
    }
}

/// As `--witness` takes it.
pub(crate) fn named(witness: &Serving) -> String {
    format!("{}={}", witness.text("url"), witness.text("key"))
}

/// Starts a witness again that was killed, where it was.
fn again(place: &Place, witness: Serving, dir: &str) -> Serving {
    let listen = witness.text("url").strip_prefix("http://").unwrap().to_owned();
    witness.kill();
    place.witness(dir, &listen)
}

/// Writes an object; waits until witnesses have cosigned. Gives the receipt.
async fn put_witnessed(serving: &Serving, key: &str) -> String {
    put_witnessed_by(&serving.client(), key).await
}

async fn put_witnessed_by(client: &client::Client, key: &str) -> String {
    let request = client::Request::new(Method::PUT, format!("/box/{key}"))
        .header(WAIT, HeaderValue::from_static("witnessed"))
        .body("value");
    let answer = client.send_ok(request).await.unwrap();
    let receipt = answer.header("x-entangle-receipt").to_owned();
    answer.bytes(1024).await.unwrap();
    receipt
}

async fn status(serving: &Serving) -> Value {
    serving.client().status().await.unwrap()
}

/// Says how long after its start a write is witnessed: 99 of 100 within 2.5 s, where the machine has nothing else to do. Then
/// `WITNESSED_MS_MAX=2500` holds them to it (docs/internals/testing.md).
#[allow(clippy::print_stdout, reason = "a measurement")]
async fn time_writes(clients: &[client::Client]) {
    let writes: Vec<_> = (0..200_u32)
        .map(|number| {
            let client = clients[number as usize % clients.len()].clone();
            tokio::spawn(async move {
                // All parts of a second are hit.
                tokio::time::sleep(Duration::from_millis(23) * number).await;
                let start = Instant::now();
                put_witnessed_by(&client, &format!("timed/{number}")).await;
                start.elapsed().as_millis()
            })
        })
        .collect();
    let mut took_ms = Vec::new();
    for write in writes {
        took_ms.push(write.await.unwrap());
    }
    took_ms.sort_unstable();
    let (median, most, last) = (took_ms[99], took_ms[197], took_ms[199]);
    println!(
        "witnessed after: p50 {median} ms, p99 {most} ms, max {last} ms, of 200 writes at {} nodes",
        clients.len()
    );
    if let Ok(limit) = std::env::var("WITNESSED_MS_MAX") {
        assert!(most <= limit.parse().unwrap(), "p99 is {most} ms, over {limit}");
    }
}

/// Waits until the node's account of a witness is so.
pub(crate) async fn until(serving: &Serving, what: &str, is_so: impl Fn(&Value) -> bool) {
    until_of(serving, 0, what, is_so).await;
}

async fn until_of(serving: &Serving, number: usize, what: &str, is_so: impl Fn(&Value) -> bool) {
    eventually(async || {
        let status = status(serving).await;
        ensure(is_so(&status["witnesses"][number]), format!("not {what}: {status}"))
    })
    .await;
}

fn upgrade(place: &Place, serving: &Serving, file: &str) -> Ended {
    let mut command = place.command(&["receipt", "upgrade", file, "--json", "--policy", "data-keys/policy"]);
    command.args(["--endpoint", serving.endpoint(), "--keys", "data-keys"]);
    Ended::of(command)
}

#[tokio::test]
async fn a_ledger_is_witnessed_and_receipts_say_so() {
    let place = Place::new();
    let (first, second) = (place.witness("first", "127.0.0.1:0"), place.witness("second", "127.0.0.1:0"));
    // One key is known by itself, the other by the file of the witness; one is ML-DSA-44, the other Ed25519.
    let by_file = format!("{}=@first/witness.vkey", first.text("url"));
    let by_key = format!("{}={}", second.text("url"), second.text("ed25519_key"));
    let serving = place.serve(&["--witness", &by_file, "--witness", &by_key]);
    serving.client().create_bucket("box").await.unwrap();
    let early = serving.client().put_object("box", "early", "value").await.unwrap().receipt;
    fs::write(place.path("early"), early).unwrap();

    // They do not know the log yet.
    until(&serving, "refused", |witness| witness["trouble"].as_str().is_some_and(|trouble| trouble.contains("404")))
        .await;
    let included = upgrade(&place, &serving, "early");
    assert_eq!((included.code, &included.json()["level"]), (0, &"included".into()), "{included:?}");
    for dir in ["first", "second"] {
        fs::copy(place.path("data-keys/policy"), place.path(&format!("{dir}/logs/cluster"))).unwrap();
    }
    until(&serving, "cosigned", |witness| witness["trouble"].is_null() && witness["size"].as_u64() > Some(0)).await;

    fs::write(place.path("header"), put_witnessed(&serving, "k").await).unwrap();
    let verify =
        |file: &str| place.run(&["receipt", "verify", file, "--witnessed", "--policy", "data-keys/policy", "--json"]);
    let verified = verify("header");
    assert_eq!((verified.code, &verified.json()["level"]), (0, &"witnessed".into()), "{verified:?}");
    let better = upgrade(&place, &serving, "early");
    assert_eq!((better.code, &better.json()["level"]), (0, &"witnessed".into()), "{better:?}");
    assert_eq!(verify("early").code, 0);

    // A policy can ask for them by itself.
    let asking = |count| {
        let remote = ["ledger", "policy", "--endpoint", serving.endpoint(), "--keys", "data-keys"];
        place.run(&[&remote[..], &["--out", "strict", "--witnesses", count]].concat()).code
    };
    assert_eq!((asking("3"), asking("2")), (1, 0));
    let strict = place.run(&["receipt", "verify", "early", "--policy", "strict", "--json"]);
    assert_eq!((strict.code, &strict.json()["level"]), (0, &"witnessed".into()), "{strict:?}");

    // One of two is no majority: writes go on, and nothing counts as witnessed.
    second.stop();
    let receipt = serving.client().put_object("box", "late", "value").await.unwrap().receipt;
    fs::write(place.path("late"), receipt).unwrap();
    let late = verify("late");
    assert_eq!(late.code, 3, "{late:?}");
    assert_eq!(place.run(&["receipt", "verify", "late", "--policy", "strict"]).code, 3);
    assert_eq!(place.run(&["receipt", "verify", "late", "--policy", "data-keys/policy"]).code, 0);
    // That holds for all that has proofs of the log in it.
    let prove = ["ledger", "prove", "s3://box/late", "--out", "history", "--endpoint", serving.endpoint()];
    let proved = place.run(&[&prove[..], &["--keys", "data-keys"]].concat());
    assert_eq!(proved.code, 0, "{proved:?}");
    let unwitnessed = verify("history");
    assert_eq!(unwitnessed.code, 3, "{unwitnessed:?}");
    assert_eq!(place.run(&["receipt", "verify", "history", "--policy", "data-keys/policy"]).code, 0);
    let text = place.run(&["status", "--endpoint", serving.endpoint(), "--keys", "data-keys"]);
    assert!(text.out.contains("cosigned by entangle-witness-"), "{text:?}");
}

#[tokio::test]
async fn one_witness_of_two_may_be_enough() {
    let place = Place::new();
    let (live, dead) = (place.witness("live", "127.0.0.1:0"), place.witness("dead", "127.0.0.1:0"));
    let (of_live, of_dead) = (named(&live), named(&dead));
    dead.kill();
    let serving = place.serve(&["--witness", &of_live, "--witness", &of_dead, "--witness-quorum", "1"]);
    serving.client().create_bucket("box").await.unwrap();
    fs::copy(place.path("data-keys/policy"), place.path("live/logs/cluster")).unwrap();
    fs::write(place.path("first"), put_witnessed(&serving, "first").await).unwrap();
    // It is killed, and remembers what it has signed.
    let live = again(&place, live, "live");
    fs::write(place.path("second"), put_witnessed(&serving, "second").await).unwrap();
    for file in ["first", "second"] {
        let verified = place.run(&["receipt", "verify", file, "--witnessed", "--policy", "data-keys/policy"]);
        assert_eq!(verified.code, 0, "{verified:?}");
    }
    let witnesses = status(&serving).await["witnesses"].clone();
    assert!(witnesses[0]["trouble"].is_null() && witnesses[1]["trouble"].is_string(), "{witnesses:#}");
    assert_eq!(witnesses[1]["size"], 0);
    live.stop();
}

#[tokio::test]
async fn the_members_of_a_cluster_have_one_ledger_witnessed() {
    let place = Place::new();
    let (witness, dead) = (place.witness("witness", "127.0.0.1:0"), place.witness("dead", "127.0.0.1:0"));
    let witnesses = format!("{},{}", named(&witness), named(&dead));
    dead.kill();
    let made = place.run(&["cluster", "init", "--data", "data", "--name", "first"]);
    assert_eq!(made.code, 0, "{made:?}");
    let start = |name: &str, join: &str| {
        let mesh = free_address();
        let variables =
            [("ENTANGLE_WITNESSES", &*witnesses), ("ENTANGLE_WITNESS_QUORUM", "1"), ("ENTANGLE_JOIN", join)];
        let mut arguments = vec!["--data", name, "--mesh", &mesh];
        if join.is_empty() {
            return Serving::start(&place, &arguments, &variables[..2]);
        }
        arguments.extend(["--name", name]);
        Serving::start(&place, &arguments, &variables)
    };
    let first = start("data", "");
    first.client().create_bucket("box").await.unwrap();
    let (second, third) = (start("second", &token_of(&place, "data")), start("third", &token_of(&place, "data")));
    change(&place, &first, &["add", "second"]);
    change(&place, &first, &["add", "third"]);
    let policy = ["ledger", "policy", "--endpoint", first.endpoint(), "--keys", "data-keys", "--out"];
    assert_eq!(place.run(&[&policy[..], &["witness/logs/cluster"]].concat()).code, 0);
    assert_eq!(place.run(&[&policy[..], &["strict", "--witnesses", "1"]].concat()).code, 0);

    // Whoever asks, it is for the same heads; and two of the three are a quorum without the third.
    let put = async |node: &Serving, key: &str| {
        let receipt = put_witnessed_by(&node.client_with(&place, "data-keys"), key).await;
        fs::write(place.path(key), receipt).unwrap();
        let verified = place.run(&["receipt", "verify", key, "--policy", "strict", "--json"]);
        assert_eq!(
            (verified.code, &verified.json()["level"]),
            (0, &"witnessed".into()),
            "{verified:?}\n{}",
            node.log()
        );
    };
    put(&first, "one").await;
    put(&second, "two").await;
    time_writes(&[&first, &second, &third].map(|node| node.client_with(&place, "data-keys"))).await;
    first.kill();
    put(&third, "three").await;
    assert!(!witness.log().contains("CONTRADICTS"), "{}", witness.log());
    drop(second);
}

#[tokio::test]
async fn a_restored_ledger_reaches_its_witness_only_after_the_release_and_is_refused() {
    let place = Place::new();
    let witness = place.witness("witness", "127.0.0.1:0");
    let serving = place.serve(&["--witness", &named(&witness)]);
    serving.client().create_bucket("box").await.unwrap();
    fs::copy(place.path("data-keys/policy"), place.path("witness/logs/cluster")).unwrap();
    put_witnessed(&serving, "before").await;
    let named = named(&witness);
    serving.stop();
    let backup = place.run(&["backup", "--data", "data", "--to", "backup"]);
    assert_eq!(backup.code, 0, "{backup:?}");
    let serving = place.serve(&["--witness", &named]);
    put_witnessed(&serving, "forgotten").await;
    serving.stop();

    // What the witness has seen is on its disk.
    let witness = again(&place, witness, "witness");
    fs::remove_dir_all(place.path("data")).unwrap();
    let restored = place.run(&["restore", "--from", "backup", "--data", "data"]);
    assert_eq!(restored.code, 0, "{restored:?}");
    let serving = place.serve(&["--witness", &named]);
    for key in 0..3 {
        serving.client().put_object("box", &format!("{key}"), "another history").await.unwrap();
    }
    until(&serving, "withheld", |witness| witness["trouble"].as_str().is_some_and(|why| why.contains("quarantine")))
        .await;
    assert_eq!(status(&serving).await["witnesses"][0]["contradicted"], false);
    let released = place.run(&["cluster", "release", "--endpoint", serving.endpoint(), "--keys", "data-keys"]);
    assert_eq!(released.code, 0, "{released:?}");
    until(&serving, "contradicted", |witness| witness["contradicted"] == true).await;
    assert!(serving.log().contains("A WITNESS REFUSES THIS LEDGER"), "{}", serving.log());
    witness.stop();
}

#[tokio::test]
async fn a_witness_that_was_set_back_counts_no_more() {
    let place = Place::new();
    let witness = place.witness("witness", "127.0.0.1:0");
    let serving = place.serve(&["--witness", &named(&witness)]);
    serving.client().create_bucket("box").await.unwrap();
    fs::copy(place.path("data-keys/policy"), place.path("witness/logs/cluster")).unwrap();
    put_witnessed(&serving, "before").await;
    let head = fs::read_dir(place.path("witness/heads")).unwrap().next().unwrap().unwrap().path();
    let old = fs::read(&head).unwrap();
    put_witnessed(&serving, "after").await;
    let listen = witness.text("url").strip_prefix("http://").unwrap().to_owned();
    witness.kill();
    fs::write(&head, old).unwrap();
    let witness = place.witness("witness", &listen);
    serving.client().put_object("box", "later", "value").await.unwrap();
    until(&serving, "forgotten", |witness| {
        witness["trouble"].as_str().is_some_and(|trouble| trouble.contains("Create a new witness"))
    })
    .await;
    assert!(witness.log().contains("THIS WITNESS HAS FORGOTTEN"), "{}", witness.log());
    assert_eq!(status(&serving).await["witnesses"][0]["contradicted"], false, "the log is not at fault");
}

/// A witness of a stranger's making, which reads what is sent and says this, or nothing.
async fn stranger(answer: &'static str) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            tokio::spawn(async move {
                let _ = stream.read(&mut [0; 4096]).await;
                let _ = stream.write_all(answer.as_bytes()).await;
                while stream.read(&mut [0; 4096]).await.is_ok_and(|len| len > 0) {}
            });
        }
    });
    format!("http://{address}")
}

#[tokio::test]
async fn writes_do_not_care_for_witnesses_that_sleep_or_lie() {
    let place = Place::new();
    let keys = ["one", "two"].map(|dir| place.witness(dir, "127.0.0.1:0").text("ed25519_key").to_owned());
    let silent = format!("{}={}", stranger("").await, keys[0]);
    let liar = "HTTP/1.1 409 Conflict\r\ncontent-length: 21\r\nconnection: close\r\n\r\n18446744073709551615\n";
    let liar = format!("{}={}", stranger(liar).await, keys[1]);
    let serving = place.serve(&["--witness", &silent, "--witness", &liar, "--write-timeout", "5s"]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    // A write that waited for these witnesses would time out.
    for number in 0..50 {
        client.put_object("box", &format!("{number}"), "value").await.unwrap();
    }
    // Who asks for their word is told that the write is done, and by a status at which nobody writes again.
    let request = client::Request::new(Method::PUT, "/box/waits".to_owned())
        .header(WAIT, HeaderValue::from_static("witnessed"))
        .body("value");
    let answer = client.send(request).await.unwrap();
    assert_eq!((answer.status.as_u16(), answer.header("x-entangle-outcome")), (424, "done"));
    let body = answer.bytes(4096).await.unwrap();
    assert!(String::from_utf8_lossy(&body).contains("NotProvedYet"), "{body:?}");
    let says = |wanted: &'static str| {
        move |witness: &Value| witness["trouble"].as_str().is_some_and(|trouble| trouble.contains(wanted))
    };
    until_of(&serving, 0, "given up", says("within 10 s")).await;
    until_of(&serving, 1, "doubted", says("and does not show them")).await;
}
