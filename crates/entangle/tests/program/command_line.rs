//! Conventions that all commands share: help, bucket names, AWS profiles and the choice of the port.

use std::fs;

use crate::support::{Ended, Place};

#[test]
fn help_is_a_command_and_has_headings() {
    let place = Place::new();
    for (command, parts) in [
        (&[][..], &["\nServers:\n  serve        Run a node\n", "\nVerification:\n", "--json", "Exit codes"][..]),
        (&["serve"][..], &["\nS3 port:\n      --s3 <ADDRESS>", "\nLogging:\n"][..]),
        (&["cluster", "maintenance", "begin"][..], &["take the permit even if", "--profile <NAME>"][..]),
    ] {
        let help = place.run(&[&["help"], command].concat());
        assert_eq!(help.code, 0, "{help:?}");
        assert!(parts.iter().all(|part| help.out.contains(part)) && !help.out.contains('\u{1b}'), "{help:?}");
        assert_eq!(help.out, place.run(&[command, &["--help"]].concat()).out);
    }
    assert_eq!(place.run(&["help", "no-such-command"]).code, 2);
}

#[tokio::test]
async fn buckets_are_named_with_or_without_the_scheme() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    serving.client().put_object("box", "k", "v").await.unwrap();
    let run = |line: &str| {
        let remote = ["--endpoint", serving.endpoint(), "--keys", "data-keys"];
        place.run(&line.split(' ').chain(remote).collect::<Vec<_>>())
    };
    for bucket in ["box", "s3://box"] {
        for (line, expected) in [
            (format!("bucket placement {bucket} --json"), "\"ok\":true"),
            (format!("bucket quota {bucket} --objects 9"), "of 9"),
            (format!("scrub {bucket}/k --json"), "\"ok\":true"),
            (format!("receipt get {bucket}/k --out receipt"), "box/k is in receipt"),
            (format!("keys add app --allow read:{bucket}/k"), "read:s3://box/k"),
            (format!("keys check app GetObject {bucket}/k --json"), "\"allowed\":true"),
        ] {
            let ended = run(&line);
            assert!(ended.code == 0 && ended.out.contains(expected), "{line}: {ended:?}");
        }
    }
}

#[test]
fn aws_profiles_sign_requests_and_do_not_hide_a_public_ledger() {
    let place = Place::new();
    let serving = place.serve(&["--ledger-public"]);
    let run = |arguments: &[&str], variables: &[(&str, &str)]| {
        let mut command = place.command(arguments);
        command.args(["--endpoint", serving.endpoint()]).envs(variables.iter().copied());
        Ended::of(command)
    };
    let status = run(&["status"], &[("AWS_SHARED_CREDENTIALS_FILE", "data-keys/credentials")]);
    assert_eq!(status.code, 0, "{status:?}");

    let own = fs::read_to_string(place.path("data-keys/credentials")).unwrap().replace("[default]", "[store]");
    let others = "[default]\naws_access_key_id = AKIAIOSFODNN7EXAMPLE\naws_secret_access_key = hush-hush\n\
                  [other]\naws_access_key_id = unknown\naws_secret_access_key = hush-hush\n";
    fs::create_dir(place.path(".aws")).unwrap();
    fs::write(place.path(".aws/credentials"), format!("\u{feff}{others}{own}").replace('\n', "\r\n")).unwrap();
    let status = run(&["status", "--profile", "store"], &[("AWS_PROFILE", "other")]);
    assert_eq!(status.code, 0, "{status:?}");

    for (profile, code, expected) in [
        ("", 1, "has a key that AWS issued"),
        ("other", 1, "does not know the access key of the profile \"other\" in ~/.aws/credentials"),
        ("absent", 2, "there is no profile \"absent\""),
    ] {
        let status = run(&["status"], &[("AWS_PROFILE", profile)]);
        assert!(status.code == code && status.sentence().contains(expected), "{status:?}");
        assert!(!status.err.contains("hush-hush"), "{status:?}");
        let checkpoint = run(&["ledger", "checkpoint"], &[("AWS_PROFILE", profile)]);
        assert_eq!(checkpoint.code, 0, "{profile}: {checkpoint:?}");
    }
}

#[test]
fn the_port_of_the_console_is_recognised() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let console = format!("http://{}", serving.text("admin"));
    for (command, code) in [(&["status"][..], 4), (&["bucket", "create", "box"][..], 1)] {
        let ended = place.run(&[command, &["--endpoint", &console, "--keys", "data-keys"]].concat());
        assert!(ended.code == code && ended.sentence().contains("is not the S3 port"), "{ended:?}");
    }
}

#[test]
fn a_supplied_secret_is_not_printed() {
    let place = Place::new();
    let serving = place.serve(&[]);
    for (command, secret) in [("add", "the-first-secret"), ("rotate", "the-second-secret")] {
        fs::write(place.path("secret"), secret).unwrap();
        let remote = ["--endpoint", serving.endpoint(), "--keys", "data-keys"];
        let ended = place.run(&[&["keys", command, "app", "--secret-file", "secret"][..], &remote[..]].concat());
        assert!(ended.code == 0 && ended.out.contains("(from --secret-file)"), "{ended:?}");
        assert!(!format!("{ended:?}").contains(secret) && !ended.out.contains("shown this once"), "{ended:?}");
    }
}
