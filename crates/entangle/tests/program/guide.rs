//! Runs the shell commands of the manual's guides as they are written.

use std::fs::File;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};

use crate::support::{Place, script_ended};

/// Starts the line that reports a failed command or block.
const FAILURE: &str = "guide test:";

#[test]
fn the_cluster_guide_works_as_written() {
    let output = run("cluster.md");
    // Two additions, a replacement and a removal.
    for expected in ["Epoch 3: 3 members", "Epoch 4: 3 members", "Epoch 5: 2 members"] {
        assert!(output.contains(expected), "the guide never printed {expected:?}:\n{output}");
    }
}

#[test]
fn a_block_fails_and_ends_if_its_node_cannot_start() {
    // A file is in the place of the node's data directory.
    for (page, obstacle, expected) in [("cluster.md", "n2", "block 2 failed"), ("groups.md", "root", "block 1 failed")]
    {
        let output = follow(page, Some(obstacle));
        assert!(output.contains(expected) && !output.contains("3 members"), "{output}");
    }
}

#[test]
fn the_guide_to_groups_works_as_written() {
    let output = run("groups.md");
    assert!(output.contains("location: europe (group eu)"), "{output}");
}

/// Runs the commands of a page to their successful end, and returns their output.
fn run(page: &str) -> String {
    let output = follow(page, None);
    assert!(!output.contains(FAILURE), "{output}");
    output
}

/// Runs the blocks of a page in a Bash without options, as a reader does, up to the first that ends with a failure.
fn follow(page: &str, obstacle: Option<&str>) -> String {
    let text = std::fs::read_to_string(format!("../../docs/{page}")).unwrap();
    // The later sections of the guide to groups assume other clusters, which `tests/manual` sets up.
    let guide = text.split("\n## Sharded buckets\n").next().unwrap();
    // The guide's ports are fixed, so it gets a loopback address that no other process or test uses.
    let [_, a, b, c] = std::process::id().to_be_bytes();
    let network = if obstacle.is_some() { 0xc0 } else { 0x80 };
    let script = shell_blocks(guide).replace("127.0.0.1", &format!("127.{}.{b}.{c}", a | network));

    let place = Place::new();
    if let Some(name) = obstacle {
        File::create(place.path(name)).unwrap();
    }
    let output = File::create(place.path("output")).unwrap();
    let binaries = Path::new(env!("CARGO_BIN_EXE_entangle")).parent().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-c", &script]).current_dir(place.path("")).process_group(0);
    shell.env_clear().env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap()));
    let mut shell = shell.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap();
    let _cleanup = Cleanup { group: Pid::from_child(&shell), place: &place };
    assert!(script_ended(&mut shell, guide.matches("```sh\n").count()).success());
    std::fs::read_to_string(place.path("output")).unwrap()
}

/// The contents of the blocks that are fenced as `sh`. Blocks fenced as `console` need other machines or placeholders.
fn shell_blocks(page: &str) -> String {
    // The trap only reports. The shell continues after the failure, as the reader's would.
    let mut script = format!("trap 'echo \"{FAILURE} $BASH_COMMAND failed\"' ERR\n");
    for (number, block) in page.split("```sh\n").enumerate().skip(1) {
        script += block.split_once("```").unwrap().0;
        script +=
            &format!("[ $? = 0 ] || {{ echo {FAILURE} block {number} failed; kill $(jobs -pr); wait; exit 0; }}\n");
    }
    script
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
