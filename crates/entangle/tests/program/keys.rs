//! `entangle keys`

use client::Credentials;
use testkit::wait::until;

use crate::gateways::code;
use crate::support::{Place, Serving, client};

#[tokio::test]
async fn a_key_comes_and_goes() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let endpoint = serving.endpoint();
    serving.client().create_bucket("box").await.unwrap();
    let run = |arguments: &[&str]| {
        let mut all = vec!["keys"];
        all.extend(arguments);
        all.extend(["--endpoint", endpoint, "--keys", "data-keys", "--json"]);
        place.run(&all)
    };
    let made = run(&["add", "--description", "for the archive"]);
    assert_eq!(made.code, 0, "{made:?}");
    let made = made.json();
    let (access_key, secret_key) = (made["access_key"].as_str().unwrap(), made["secret_key"].as_str().unwrap());
    let archive = client(endpoint, Some(Credentials::new(access_key, secret_key)));
    archive.put_object("box", "k", "v").await.unwrap();

    std::fs::write(place.path("secret"), "chosen-by-the-operator\n").unwrap();
    let chosen = run(&["add", "operator-key", "--secret-file", "secret"]);
    assert_eq!(chosen.code, 0, "{chosen:?}");
    let operator = client(endpoint, Some(Credentials::new("operator-key", "chosen-by-the-operator")));
    assert_eq!(operator.read_object("box", "k", 10).await.unwrap(), "v");

    let list = run(&["list"]);
    assert_eq!(list.code, 0, "{list:?}");
    assert!(!list.out.contains(secret_key), "{list:?}");
    let list = list.json();
    let list = list["keys"].as_array().unwrap();
    assert_eq!(list.len(), 3, "{list:?}");
    assert!(
        list.iter().any(|key| key["access_key"] == access_key && key["description"] == "for the archive"),
        "{list:?}"
    );

    assert_eq!(run(&["remove", access_key]).code, 0);
    let refused = archive.read_object("box", "k", 10).await.unwrap_err();
    assert!(refused.to_string().starts_with("InvalidAccessKeyId"), "{refused}");
    assert_eq!(run(&["remove", access_key]).code, 4, "it is gone");
    assert_eq!(run(&["remove", "operator-key"]).code, 0);
    let last = run(&["remove", serving.text("access_key")]);
    assert_eq!(last.code, 1, "the last one stays: {last:?}");
    assert!(serving.client().read_object("box", "k", 10).await.is_ok());
}

#[test]
fn keys_that_cannot_be_are_refused_before_anything_is_sent() {
    let place = Place::new();
    let ended = place.run(&["keys", "add", "a/b"]);
    assert_eq!(ended.code, 2, "{ended:?}");
    assert!(ended.sentence().contains("3 to 128 characters"), "{ended:?}");
    std::fs::write(place.path("secret"), "short").unwrap();
    let ended = place.run(&["keys", "add", "abc", "--secret-file", "secret"]);
    assert_eq!(ended.code, 2, "{ended:?}");
    assert!(!ended.err.contains("\"short\""), "{ended:?}");
}

#[tokio::test]
async fn a_limited_key_is_confined_counted_and_found_in_the_ledger() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    let run = |arguments: &[&str]| {
        let ran = place.run(&[arguments, &["--endpoint", serving.endpoint(), "--keys", "data-keys"]].concat());
        assert_eq!(ran.code, 0, "{arguments:?}: {ran:?}");
        ran
    };
    let made = run(&["keys", "add", "app", "--allow", "write:s3://box/app/", "--expires", "30d", "--json"]).json();
    let app = client(serving.endpoint(), Some(Credentials::new("app", made["secret_key"].as_str().unwrap())));
    app.put_object("box", "app/first", "v").await.unwrap();
    assert_eq!(code(app.put_object("box", "other", "v").await), "AccessDenied");
    assert_eq!(code(app.access_keys().await), "AccessDenied");
    assert!(run(&["keys", "show", "app"]).out.contains("write:s3://box/app/"));

    run(&["keys", "rotate", "app", "--grace", "1h"]);
    app.put_object("box", "app/second", "v").await.unwrap();
    run(&["keys", "update", "app", "--allow", "read:s3://box"]);
    assert_eq!(code(app.put_object("box", "app/third", "v").await), "AccessDenied");

    run(&["bucket", "quota", "box", "--size", "1GiB"]);
    assert!(run(&["bucket", "list"]).out.contains("box"));
    run(&["roles", "add", "reader", "--allow", "read:s3://box", "--trust-key", "app"]);
    assert!(run(&["roles", "list"]).out.contains("reader"));
    run(&["roles", "remove", "reader"]);

    // The ledger follows the acknowledgement.
    until(async || run(&["ledger", "log", "--principal", "app", "--since", "1h"]).out.contains("app/second")).await;
}

#[tokio::test]
async fn a_key_is_disabled_and_enabled_and_its_last_use_survives_a_restart() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    let run = |at: &Serving, arguments: &[&str]| {
        place.run(&[&["keys"], arguments, &["--endpoint", at.endpoint(), "--keys", "data-keys"]].concat())
    };
    let made = run(&serving, &["add", "app", "--if-absent", "--allow", "write:s3://box", "--json"]).json();
    let again = run(&serving, &["add", "app", "--if-absent"]);
    assert!(again.code == 0 && again.out.contains("exists already"), "{again:?}");
    assert!(run(&serving, &["show", "app"]).out.contains("no use recorded"));
    let app = client(serving.endpoint(), Some(Credentials::new("app", made["secret_key"].as_str().unwrap())));
    app.put_object("box", "k", "v").await.unwrap();

    assert_eq!(run(&serving, &["disable", "app"]).code, 0);
    assert!(app.put_object("box", "k", "v").await.unwrap_err().to_string().contains("disabled"));
    let checked = run(&serving, &["check", "app", "PutObject", "s3://box/k"]);
    assert!(checked.out.contains("is disabled"), "{checked:?}");
    let listed = run(&serving, &["list"]).out;
    assert!(
        listed.lines().any(|line| line.contains("limited: write:s3://box") && line.contains("disabled")),
        "{listed}"
    );
    assert_eq!(run(&serving, &["enable", "app"]).code, 0);
    app.put_object("box", "k", "v").await.unwrap();

    let used_ms = run(&serving, &["show", "app", "--json"]).json()["last_used_ms"].as_u64().unwrap();
    serving.stop();
    let serving = place.serve(&[]);
    assert_eq!(run(&serving, &["show", "app", "--json"]).json()["last_used_ms"], used_ms);
}

#[tokio::test]
async fn no_command_prints_control_or_bidirectional_characters() {
    const NAME: &str = "a\u{1b}[2J\u{7f}\u{9b}\u{202e}\u{2067}\u{200f}\nforged";
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    serving.client().put_object("box", NAME, "v").await.unwrap();
    let run = |arguments: &[&str]| {
        place.run(&[arguments, &["--endpoint", serving.endpoint(), "--keys", "data-keys"]].concat())
    };
    let statement =
        serde_json::json!({ "Effect": "Allow", "Action": "s3:*", "Resource": format!("arn:aws:s3:::box/{NAME}") });
    std::fs::write(place.path("policy"), serde_json::json!({ "Statement": statement }).to_string()).unwrap();
    until(async || run(&["ledger", "log", "--bucket", "box"]).out.contains("forged")).await;
    let (object, grant) = (format!("s3://box/{NAME}"), format!("read:s3://box/{NAME}"));
    for arguments in [
        &["ledger", "log"][..],
        &["roles", "add", "reader", "--policy", "policy", "--description", NAME],
        &["roles", "show", "reader"],
        &["keys", "add", "app", "--allow", &grant, "--description", NAME],
        &["keys", "list"],
        &["receipt", "get", &object, "--out", "receipt"],
        &["ledger", "prove", &object, "--out", "proof"],
    ] {
        for format in [&[][..], &["--json"]] {
            let ran = run(&[arguments, format].concat());
            assert!(ran.code == 0 && ran.out.contains("forged"), "{ran:?}");
            assert!(ran.out.chars().all(|c| c == '\n' || (' '..='~').contains(&c)), "{ran:?}");
            assert!(!ran.out.contains("\nforged"), "{ran:?}");
        }
    }
    assert_eq!(run(&["roles", "show", "reader", "--json"]).json()["description"], NAME);
}

#[test]
fn an_administrator_role_that_trusts_an_address_gets_a_warning() {
    let place = Place::new();
    let node = crate::cluster::founded(&place);
    let role = ["roles", "add", "admins", "--admin", "--claim", "email=*@example.org", "--audience", "entangle"];
    let flags = ["--issuer", "http://127.0.0.1:1", "--endpoint", node.endpoint(), "--keys", "data-keys"];
    let ended = place.run(&[&role[..], &flags[..]].concat());
    assert!(ended.code == 0 && ended.out.contains("email_verified=true"), "{ended:?}");
}
