//! Receipts and the ledger of a running node, and what tampering with them gives.

use std::path::Path;
use std::process::Command;

use crate::support::{Ended, Place, Serving};

fn at(place: &Place, serving: &Serving, arguments: &[&str]) -> Ended {
    let mut command: Command = place.command(arguments);
    command.args(["--endpoint", serving.endpoint(), "--keys", "data-keys"]);
    Ended::of(command)
}

#[tokio::test]
async fn a_receipt_verifies_offline_and_a_forged_one_does_not() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    client.put_object("box", "a key/with ü", "value").await.unwrap();
    let got = at(&place, &serving, &["receipt", "get", "s3://box/a key/with ü", "--out", "receipt"]);
    assert_eq!(got.code, 0, "{got:?}");
    let policy = at(&place, &serving, &["ledger", "policy", "--out", "policy"]);
    assert_eq!(policy.code, 0, "{policy:?}");
    let missing = at(&place, &serving, &["receipt", "get", "s3://box/other"]);
    assert_eq!(missing.code, 4, "{missing:?}");
    serving.stop();

    let verified = place.run(&["receipt", "verify", "receipt", "--policy", "policy", "--json"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    let document = verified.json();
    assert_eq!((&document["bucket"], &document["key"]), (&"box".into(), &"a key/with ü".into()), "{document}");
    assert_eq!(document["level"], "included", "{document}");

    // The folder of the node has the same policy, but nobody may fall back to the one inside the receipt.
    let without = place.run(&["receipt", "verify", "receipt"]);
    assert_eq!(without.code, 2, "{without:?}");
    assert!(without.sentence().contains("--trust-file"), "{without:?}");
    let mut command = place.command(&["receipt", "verify", "receipt"]);
    command.env("ENTANGLE_KEYS", "data-keys");
    assert_eq!(Ended::of(command).code, 0);

    let receipt = std::fs::read_to_string(place.path("receipt")).unwrap();
    let begin = receipt.find("-----BEGIN ENTANGLE RECEIPT-----\n").unwrap() + 33;
    let end = receipt.find("-----END ENTANGLE RECEIPT-----").unwrap();
    let mut tried = 0;
    for at in (begin..end).step_by(61).filter(|at| receipt.as_bytes()[*at].is_ascii_alphanumeric()) {
        let mut forged = receipt.clone().into_bytes();
        forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
        std::fs::write(place.path("forged"), forged).unwrap();
        let refused = place.run(&["receipt", "verify", "forged", "--policy", "policy"]);
        assert_eq!(refused.code, 3, "byte {at}: {refused:?}");
        assert!(refused.out.starts_with("Not verified: "), "{refused:?}");
        tried += 1;
    }
    assert!(tried > 10, "{tried}");
}

/// As it stands in the header, from a file or from standard input.
#[tokio::test]
async fn the_receipt_in_an_answer_verifies_as_it_came() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    let receipt = client.put_object("box", "k", "value").await.unwrap().receipt;
    serving.stop();
    let verify = |file: &str, text: &str| {
        std::fs::write(place.path("header"), text).unwrap();
        let mut command = place.command(&["receipt", "verify", file, "--policy", "data-keys/policy", "--json"]);
        command.stdin(std::fs::File::open(place.path("header")).unwrap());
        Ended::of(command)
    };
    for (file, text) in [("header", &receipt), ("-", &format!("{receipt}\r\n"))] {
        let verified = verify(file, text);
        assert_eq!(verified.code, 0, "{verified:?}");
        assert_eq!(verified.json()["level"], "committed", "{verified:?}");
    }
    let cut = verify("-", &receipt[..receipt.len() - 3]);
    assert_eq!(cut.code, 3, "{cut:?}");
    assert!(cut.json()["reason"].as_str().unwrap().contains("it is incomplete"), "{cut:?}");
    let at = receipt.len() / 2;
    let other = if receipt.as_bytes()[at] == b'A' { "B" } else { "A" };
    let forged = verify("header", &format!("{}{other}{}", &receipt[..at], &receipt[at + 1..]));
    assert_eq!(forged.code, 3, "{forged:?}");
    // To who asks for a second member, it is the word of one.
    let second =
        "witness r2 node-2.example+73de431a+BIE5dw6ofRdfVqNUZsNMfszLjYqRtO43ol32D1uPybOU\ngroup epoch-1 2 r1 r2";
    let policy = std::fs::read_to_string(place.path("data-keys/policy")).unwrap();
    std::fs::write(place.path("data-keys/policy"), policy.replace("group epoch-1 1 r1", second)).unwrap();
    let alone = verify("header", &receipt);
    assert!(alone.code == 3 && alone.out.contains("fewer than the quorum"), "{alone:?}");
}

#[tokio::test]
async fn anothers_policy_does_not_accept_it() {
    let (place, other) = (Place::new(), Place::new());
    let (serving, stranger) = (place.serve(&[]), other.serve(&[]));
    serving.client().create_bucket("box").await.unwrap();
    serving.client().put_object("box", "k", "v").await.unwrap();
    assert_eq!(at(&place, &serving, &["receipt", "get", "s3://box/k", "--out", "receipt"]).code, 0);
    let policy = other.path("data-keys/policy");
    let policy = policy.to_str().unwrap();
    let refused = place.run(&["receipt", "verify", "receipt", "--policy", policy, "--json"]);
    assert_eq!(refused.code, 3, "{refused:?}");
    assert_eq!(refused.json()["verified"], false);
    let ledger = at(&place, &serving, &["ledger", "verify", "--policy", policy]);
    assert_eq!(ledger.code, 3, "{ledger:?}");
    stranger.stop();
}

#[tokio::test]
async fn the_ledger_of_a_running_node_is_recomputed() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    // Enough for full tiles and bundles, and for partial ones.
    let writers: Vec<_> = (0..16)
        .map(|writer| {
            let client = client.clone();
            tokio::spawn(async move {
                for index in 0..25 {
                    client.put_object("box", &format!("{writer}/{index}"), "v").await.unwrap();
                }
            })
        })
        .collect();
    for writer in writers {
        writer.await.unwrap();
    }
    // A receipt waits until its write is in the log.
    assert_eq!(at(&place, &serving, &["receipt", "get", "s3://box/15/24"]).code, 0);
    let verified = at(&place, &serving, &["ledger", "verify", "--json"]);
    assert_eq!(verified.code, 0, "{verified:?}");
    let document = verified.json();
    assert_eq!(document["policy_trusted"], false, "{document}");
    assert!(document["entries"].as_u64().unwrap() > 400, "{document}");
    let trusted = at(&place, &serving, &["ledger", "verify", "--json", "--policy", "data-keys/policy"]);
    assert_eq!(trusted.json()["policy_trusted"], true, "{trusted:?}");
    let checkpoint = at(&place, &serving, &["ledger", "checkpoint", "--json"]);
    assert_eq!(checkpoint.code, 0, "{checkpoint:?}");
    assert!(checkpoint.json()["size"].as_u64() >= document["entries"].as_u64(), "{checkpoint:?}");
}

#[test]
fn checkpoints_are_private_unless_the_ledger_is_public() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let anyone = place.run(&["ledger", "checkpoint", "--endpoint", serving.endpoint()]);
    assert_eq!(anyone.code, 1, "{anyone:?}");
    assert!(anyone.sentence().contains("requires an access key"), "{anyone:?}");
    serving.stop();
    let serving = place.serve(&["--ledger-public"]);
    let anyone = place.run(&["ledger", "checkpoint", "--endpoint", serving.endpoint()]);
    assert_eq!(anyone.code, 0, "{anyone:?}");
}

#[tokio::test]
async fn the_history_of_an_object_is_proved_and_so_is_what_stands_nowhere() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    for value in ["one", "two", "three"] {
        client.put_object("box", "a/key with ü", value).await.unwrap();
    }
    client.put_object("box", "another", "v").await.unwrap();
    let proved = at(&place, &serving, &["ledger", "prove", "s3://box/a/key with ü", "--out", "history"]);
    assert_eq!(proved.code, 0, "{proved:?}");
    let verify = |file: &str| place.run(&["receipt", "verify", file, "--policy", "data-keys/policy", "--json"]);
    let orders: Vec<String> = serde_json::from_value(verify("history").json()["orders"].clone()).unwrap();
    assert_eq!(orders.len(), 3, "{orders:?}");
    assert!(orders.is_sorted_by(|newer, older| newer > older), "{orders:?}");

    // One that was asked for by its order key goes on from there.
    let part =
        at(&place, &serving, &["ledger", "prove", "s3://box/a/key with ü", "--from", &orders[1], "--out", "part"]);
    assert_eq!(part.code, 0, "{part:?}");
    assert_eq!(verify("part").json()["orders"], serde_json::json!(orders[1..]));
    // The order key of one object leads to no other.
    let other = at(&place, &serving, &["ledger", "prove", "s3://box/another", "--from", &orders[1]]);
    assert_eq!(other.code, 4, "{other:?}");
    assert_eq!(at(&place, &serving, &["ledger", "prove", "s3://box/nothing"]).code, 4);
    assert_eq!(at(&place, &serving, &["ledger", "prove", "s3://box/another", "--from", "12"]).code, 2);

    // The last digits are the number of an item: there was one.
    let free = format!("{}7", &orders[2][..55]);
    for (order, is_taken) in [(&orders[2], true), (&free, false)] {
        let proved = at(&place, &serving, &["ledger", "prove", order, "--out", "place"]);
        assert_eq!(proved.code, 0, "{proved:?}");
        assert_eq!(verify("place").json()["is_taken"], is_taken, "{order}");
    }
    // What holds for one order key is no proof for another one.
    let text = std::fs::read_to_string(place.path("place")).unwrap();
    std::fs::write(place.path("place"), text.replace(&free, &orders[0])).unwrap();
    assert_eq!(verify("place").code, 3);
    serving.stop();
}

/// A node that goes on from an older copy of its folder has forgotten a write that it had acknowledged. Whoever has the receipt can show that.
#[tokio::test]
async fn who_forgets_a_write_is_convicted_by_its_receipt() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    serving.stop();
    copy(&place.path("data"), &place.path("older"));
    let serving = place.serve(&[]);
    let receipt = serving.client().put_object("box", "k", "value").await.unwrap().receipt;
    std::fs::write(place.path("receipt"), receipt).unwrap();
    serving.stop();
    let run = |arguments: &[&str]| {
        let mut command = place.command(arguments);
        command.args(["--policy", "data-keys/policy", "--json"]);
        Ended::of(command)
    };
    let verified = run(&["receipt", "verify", "receipt"]).json();
    let order = verified["order"].as_str().unwrap();

    std::fs::remove_dir_all(place.path("data")).unwrap();
    std::fs::rename(place.path("older"), place.path("data")).unwrap();
    let serving = place.serve(&[]);
    serving.client().put_object("box", "later", "value").await.unwrap();
    let proved = at(&place, &serving, &["ledger", "prove", order, "--out", "place"]);
    assert_eq!(proved.code, 0, "{proved:?}");
    serving.stop();

    assert_eq!(run(&["receipt", "verify", "place"]).json()["is_taken"], false);
    for file in ["receipt", "place"] {
        let alone = run(&["ledger", "evidence", file]);
        assert_eq!((alone.code, &alone.json()["convicted"]), (3, &serde_json::json!([])), "{alone:?}");
    }
    let found = run(&["ledger", "evidence", "receipt", "place", "--out", "evidence"]);
    assert_eq!((found.code, &found.json()["convicted"][0]["witness"]), (0, &"r1".into()), "{found:?}");
    let convicted = run(&["receipt", "verify", "evidence"]);
    assert_eq!((convicted.code, &convicted.json()["level"]), (0, &"evidence".into()), "{convicted:?}");
    assert!(convicted.json()["convicted"][0]["reason"].as_str().unwrap().contains(order), "{convicted:?}");
}

fn copy(from: &Path, to: &Path) {
    std::fs::create_dir(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let target = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &target);
        } else {
            std::fs::copy(entry.path(), target).unwrap();
        }
    }
}
