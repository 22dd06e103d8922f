//! The variables of a container that ran MinIO before: secrets in files, and `MINIO_*`.

use client::Credentials;

use crate::support::{Ended, Place, Serving, client};

const SECRET: &str = "secret-from-a-file";

#[tokio::test]
async fn the_first_key_comes_from_files_and_minio_variables_get_advice() {
    let place = Place::new();
    std::fs::write(place.path("id"), "admin\n").unwrap();
    std::fs::write(place.path("secret"), format!("\u{feff}{SECRET}\r\n")).unwrap();
    let variables = [
        ("ENTANGLE_ACCESS_KEY_FILE", "id"),
        ("ENTANGLE_SECRET_KEY_FILE", "secret"),
        ("MINIO_ROOT_PASSWORD", SECRET),
        ("MINIO_SERVICE_HOST", "127.0.0.1"),
    ];
    let node = Serving::start(&place, &[], &variables);
    client(node.endpoint(), Some(Credentials::new("admin", SECRET))).create_bucket("first").await.unwrap();
    node.stop();
    let log = std::fs::read_to_string(place.path("log")).unwrap();
    assert!(log.contains("MINIO_ROOT_PASSWORD is ignored: set ENTANGLE_SECRET_KEY"), "{log}");
    assert!(!log.contains(SECRET) && !log.contains("MINIO_SERVICE_HOST"), "{log}");
}

#[test]
fn an_unusable_secret_file_stops_the_start() {
    let place = Place::new();
    std::fs::write(place.path("empty"), "\n").unwrap();
    for (file, secret, reason) in
        [(SECRET, "", "cannot be read"), ("empty", "", "one line"), ("empty", SECRET, "both set")]
    {
        let mut command = place.command(&["serve", "--data", "data", "--s3", "127.0.0.1:0", "--admin", "off"]);
        command.envs([("ENTANGLE_SECRET_KEY_FILE", file), ("ENTANGLE_SECRET_KEY", secret)]);
        let ended = Ended::of(command);
        assert!(ended.code == 2 && ended.sentence().contains(reason) && !ended.err.contains(SECRET), "{ended:?}");
    }
}
