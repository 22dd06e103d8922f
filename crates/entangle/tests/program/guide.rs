//! Runs the shell commands of the manual's guides as they are written.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::{Place, ended_in_time};

#[test]
fn the_cluster_guide_works_as_written() {
    let output = run("cluster.md");
    // Two additions, a replacement and a removal.
    for expected in ["Epoch 3: 3 members", "Epoch 4: 3 members", "Epoch 5: 2 members"] {
        assert!(output.contains(expected), "the guide never printed {expected:?}:\n{output}");
    }
}

#[test]
fn the_guide_to_groups_works_as_written() {
    let output = run("groups.md");
    assert!(output.contains("location: europe (group eu)"), "{output}");
}

/// Runs the commands of a page to their successful end, and returns their output.
fn run(page: &str) -> String {
    let guide = std::fs::read_to_string(format!("../../docs/{page}")).unwrap();
    // The guide's ports are fixed, so it gets a loopback address that no other process uses.
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let script = shell_blocks(&guide).replace("127.0.0.1", &format!("127.{}.{b}.{c}", a | 0x80));

    let place = Place::new();
    let output = File::create(place.path("output")).unwrap();
    let binaries = Path::new(env!("CARGO_BIN_EXE_entangle")).parent().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-euxo", "pipefail", "-c", &script]).current_dir(place.path("")).process_group(0);
    shell.env_clear().env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap()));
    let mut shell = shell.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
    let _cleanup = Cleanup { group: Pid::from_child(&shell), place: &place };
    assert!(ended_in_time(&mut shell).success());
    std::fs::read_to_string(place.path("output")).unwrap()
}

/// The contents of the blocks that are fenced as `sh`. Blocks fenced as `console` need other machines or placeholders.
fn shell_blocks(page: &str) -> String {
    page.split("```sh\n").skip(1).map(|block| block.split_once("```").unwrap().0).collect()
}

/// After a failure, stops the nodes that the script has left running and shows its output.
struct Cleanup<'a> {
    group: Pid,
    place: &'a Place,
}

impl Drop for Cleanup<'_> {
    #[allow(clippy::print_stderr, reason = "the output explains the failure")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            // The group may be empty already.
            let _ = kill_process_group(self.group, Signal::KILL);
            eprintln!("{}", std::fs::read_to_string(self.place.path("output")).unwrap_or_default());
        }
    }
}
