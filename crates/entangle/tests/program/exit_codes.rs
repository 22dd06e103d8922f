//! Exit codes when output fails, a proxy responds, objects are lost, or a setting names something missing.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::process::Stdio;

use serde_json::Value;
use testkit::disk::files;
use testkit::wait::{blocking, ensure};

use crate::relay::{Fault, Relay};
use crate::support::{Ended, Place};

fn words<'a>(command: &'a str, endpoint: &'a str) -> Vec<&'a str> {
    command.split(' ').chain(["--endpoint", endpoint, "--keys", "data-keys"]).collect()
}

fn run_into(place: &Place, arguments: &[&str], out: Stdio) -> Ended {
    let output = place.command(arguments).stdout(out).output().unwrap();
    Ended { code: output.status.code().unwrap(), out: String::new(), err: String::from_utf8(output.stderr).unwrap() }
}

fn full_disk() -> Stdio {
    File::options().write(true).open("/dev/full").unwrap().into()
}

/// Unlike a pipe, this stays closed while another test's child process holds a copy of the other end.
fn closed_reader() -> Stdio {
    let (writer, _) = std::os::unix::net::UnixStream::pair().unwrap();
    writer.shutdown(std::net::Shutdown::Write).unwrap();
    std::os::fd::OwnedFd::from(writer).into()
}

#[test]
fn lost_output_is_a_failure_unless_the_reader_has_left() {
    let place = Place::new();
    for arguments in [&["--help"][..], &["completions", "bash"], &["--json", "completions", "bash"]] {
        let ended = run_into(&place, arguments, full_disk());
        assert!(ended.code == 1 && ended.sentence().contains("cannot be written"), "{ended:?}");
        assert_eq!(run_into(&place, arguments, closed_reader()).code, 0);
    }
}

#[test]
fn secrets_that_cannot_be_printed_are_saved() {
    let place = Place::new();
    let serving = place.serve(&[]);
    for (command, pointer, out) in [
        ("--json keys add app", "", full_disk()),
        ("--json keys rotate app", "", closed_reader()),
        ("--json cluster rotate-keys --access-keys --grace 0s", "/rotated_access_keys/1", full_disk()),
    ] {
        let ended = run_into(&place, &words(command, serving.endpoint()), out);
        assert_eq!(ended.code, 1, "{ended:?}");
        let path = ended.sentence().split([' ', ';']).find(|word| word.contains("entangle-secrets-")).unwrap();
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777, 0o600);
        let saved: Value = serde_json::from_slice(&fs::read(path).unwrap()).unwrap();
        let [id, secret] =
            ["access_key", "secret_key"].map(|name| saved.pointer(pointer).unwrap()[name].as_str().unwrap());
        assert!(!ended.err.contains(secret));
        let secret = format!("--secret-key={secret}");
        place.run(&["status", "--endpoint", serving.endpoint(), "--access-key", id, &secret]).succeeded().unwrap();
    }
}

#[test]
fn the_keys_directory_gives_a_new_administrator() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let recover = |timeout: &str| place.run(&["keys", "recover", "--keys", "data-keys", "--timeout", timeout]);
    place.run(&words("cluster rotate-keys --access-keys --grace 0s", serving.endpoint())).succeeded().unwrap();
    assert_eq!(place.run(&words("keys add app", serving.endpoint())).code, 1);
    assert_eq!(place.run(&["keys", "recover", "--keys", "data"]).code, 2);
    let spare = client::Credentials::new("revoked", "a-revoked-secret");
    server::credentials::write(&place.path("data-keys/credentials.new"), &spare).unwrap();
    recover("3m").succeeded().unwrap();
    assert!(!place.run(&words("keys list", serving.endpoint())).succeeded().unwrap().out.contains("revoked"));
    place.run(&words("keys add app", serving.endpoint())).succeeded().unwrap();
    assert!(!serving.log().contains(serving.credentials().secret_key()));

    serving.stop();
    fs::remove_file(place.path("data-keys/credentials")).unwrap();
    assert_eq!([recover("0s").code, recover("0s").code], [5, 5]);
    let serving = place.serve(&[]);
    let listed = blocking(|| place.run(&words("keys list", serving.endpoint())).succeeded());
    assert_eq!(listed.out.matches("recovered from").count(), 2, "{listed:?}");
}

#[test]
fn the_errors_of_a_proxy_are_not_those_of_a_node() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let proxy = Relay::to(serving.endpoint());
    for (status, code) in [(500, 5), (502, 5), (503, 5), (504, 5), (408, 5), (301, 1), (403, 1), (413, 1)] {
        proxy.plan(move |_, _| Fault::Status(status));
        let ended = place.run(&words("status", &proxy.endpoint));
        assert!(ended.code == code && ended.sentence().contains("a proxy"), "{status}: {ended:?}");
    }
    proxy.plan(|line, _| if line.starts_with("HEAD") { Fault::Status(502) } else { Fault::None });
    assert_eq!(place.run(&words("bucket create box", &proxy.endpoint)).code, 5, "the bucket may exist");
}

#[tokio::test]
async fn a_lost_object_fails_the_check_and_its_key_is_not_logged() {
    let place = Place::new();
    let serving = place.serve(&[]);
    serving.client().create_bucket("box").await.unwrap();
    serving.client().put_object("box", "private-name", vec![7; 300_000]).await.unwrap();
    serving.stop();
    for file in files(&place.path("data/vault")).iter().filter(|file| file.metadata().unwrap().len() >= 300_000) {
        fs::remove_file(file).unwrap();
    }
    let serving = place.serve(&[]);
    let check = || place.run(&words("status --check", serving.endpoint()));
    assert_eq!(blocking(|| check().provided(|ended| ended.out.starts_with("Cluster unavailable"))).code, 5);
    blocking(|| ensure(serving.log().contains("no good copy"), "the loss is not logged"));
    assert!(!serving.log().contains("private-name"));
}

#[test]
fn settings_are_not_skipped() {
    let place = Place::new();
    let serving = place.serve(&[]);
    fs::create_dir(place.path(".aws")).unwrap();
    fs::copy(place.path("data-keys/credentials"), place.path(".aws/credentials")).unwrap();
    let profile = "[default]\r\nendpoint_url = http://127.0.0.1:1\r\nservices = own\r\n";
    let services = format!("[services own]\r\ns3 = # ours\r\n  endpoint_url = {}\r\n", serving.endpoint());
    fs::write(place.path(".aws/config"), format!("{profile}{services}")).unwrap();
    let status = |flags: &[&str], variable: (&str, &str)| {
        let mut command = place.command(&["status"]);
        command.args(flags).envs([variable]);
        Ended::of(command)
    };
    let selected = ("AWS_PROFILE", "default");
    status(&[], selected).succeeded().unwrap();
    for name in ["ENTANGLE_KEYS", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"] {
        let ended = status(&["--endpoint", serving.endpoint()], (name, "misspelt"));
        assert!(ended.code == 2 && ended.sentence().contains(name), "{ended:?}");
    }
    fs::write(place.path(".aws/config"), profile).unwrap();
    let ended = status(&[], selected);
    assert!(ended.code == 2 && ended.sentence().contains("services section"), "{ended:?}");
}

#[test]
fn a_grant_for_a_missing_bucket_gets_a_warning() {
    let place = Place::new();
    let serving = place.serve(&[]);
    let run = |command: &str| place.run(&words(command, serving.endpoint())).succeeded().unwrap();
    run("bucket create photos");
    for command in ["keys add app", "keys update app"] {
        let ended = run(&format!("{command} --allow read:photos --allow write:s3://phtoos/a"));
        assert!(ended.sentence().contains("no bucket \"phtoos\""), "{ended:?}");
    }
}
