//! A node under low limits on open files and memory, and after the loss of its empty directories.
#![cfg(target_os = "linux")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tokio::net::TcpStream;

use crate::support::{Place, Serving};

/// Starts a node after a shell command. Also returns its directory in `/proc`.
fn serve_after(place: &Place, shell: &str, arguments: &[&str]) -> (Serving, PathBuf) {
    let mut command = Command::new("/bin/sh");
    command.env_clear().current_dir(place.path("")).arg("-c");
    command.arg(format!(r#"{shell} && echo $$ >pid && exec "$0" "$@""#)).arg(place.command(&[]).get_program());
    command
        .args(["--json", "serve", "--data", "data", "--s3", "127.0.0.1:0", "--admin", "127.0.0.1:0"])
        .args(arguments);
    let serving = Serving::spawn(command, place.path("log"));
    (serving, Path::new("/proc").join(fs::read_to_string(place.path("pid")).unwrap().trim()))
}

fn remove_empty_directories(directory: &Path) {
    for entry in fs::read_dir(directory).into_iter().flatten() {
        remove_empty_directories(&entry.unwrap().path());
    }
    // Fails unless it is an empty directory.
    let _ = fs::remove_dir(directory);
}

#[tokio::test]
async fn idle_connections_leave_descriptors_for_the_disks() {
    let place = Place::new();
    let (serving, _) = serve_after(&place, "ulimit -n 160", &["--disk", "disk"]);
    let client = serving.client();
    client.create_bucket("box").await.unwrap();
    // The writes share one connection, which the node has accepted before the others.
    let mut idle = Vec::new();
    for _ in 0..9 {
        for port in ["s3", "admin"].repeat(10) {
            idle.push(TcpStream::connect(serving.text(port)).await.unwrap());
        }
        client.put_object("box", "large", vec![7; 200_000]).await.unwrap();
    }
    drop(idle);
    let log = serving.log();
    assert!(log.contains("allows 40 client connections") && !log.contains("Too many open files"), "{log}");
    serving.stop();
}

#[test]
fn a_small_budget_limits_the_threads_and_turns_huge_pages_off() {
    let place = Place::new();
    fs::write(place.path("settings.toml"), "[memory]\nlimit = \"256MiB\"\n").unwrap();
    let (serving, process) = serve_after(&place, "export TOKIO_WORKER_THREADS=200", &["--config", "settings.toml"]);
    assert!(fs::read_dir(process.join("task")).unwrap().count() < 100);
    assert!(fs::read_to_string(process.join("environ")).unwrap().contains("MIMALLOC_ALLOW_THP=0"));
    serving.stop();
}

#[tokio::test]
async fn a_node_works_without_its_empty_directories() {
    let place = Place::new();
    let serving = place.serve(&["--disk", "disk"]);
    serving.client().create_bucket("box").await.unwrap();
    serving.stop();
    remove_empty_directories(&place.path(""));
    let serving = place.serve(&[]);
    serving.client().put_object("box", "large", vec![7; 200_000]).await.unwrap();
    assert!(serving.client().read_object("box", "large", 1 << 20).await.unwrap() == vec![7_u8; 200_000]);
    serving.stop();
}
