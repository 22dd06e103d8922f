//! Runs the commands of the guides to backups as a reader would: in a plain Bash, beside a running node.

use std::fs::{self, File};
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process_group};
use testkit::ports::free_address;
use testkit::wait::eventually;

use crate::support::{Place, Serving, client, ended_in_time};

struct Reader {
    node: Serving,
    /// Where a restored node listens.
    s3: String,
    place: Place,
}

/// A running block, which ends with its children when it is dropped.
struct Shell(Child);

impl Drop for Shell {
    fn drop(&mut self) {
        if matches!(self.0.try_wait(), Ok(None)) {
            let _ = kill_process_group(Pid::from_child(&self.0), Signal::KILL);
            let _ = self.0.wait();
        }
    }
}

impl Reader {
    /// Has stored an object and followed the guide to the first backup.
    async fn with_backup() -> Self {
        let place = Place::new();
        let reader = Self { node: place.serve(&[]), s3: free_address(), place };
        reader.node.client().create_bucket("photos").await.unwrap();
        reader.node.client().put_object("photos", "2026/cat", "a cat").await.unwrap();
        reader.expect(("backup.md", "Back up a running node or cluster"), true, "The backup is complete.");
        reader
    }

    /// Starts the first block under a heading. Only the repository and the addresses are replaced.
    fn start(&self, (page, heading): (&str, &str)) -> Shell {
        let text = fs::read_to_string(format!("../../docs/{page}")).unwrap();
        let section = text.split_once(&format!("\n## {heading}\n")).unwrap().1;
        let block = section.split_once("```sh\n").unwrap().1.split_once("```").unwrap().0;
        let mesh = free_address();
        let script = block.replace("s3://acme-backups/entangle", "backups").replace("10.0.0.4:9700", &mesh);
        let (output, pair) = (File::create(self.place.path("output")).unwrap(), self.node.credentials());
        let binaries = Path::new(env!("CARGO_BIN_EXE_entangle")).parent().unwrap();
        let mut shell = Command::new("bash");
        shell.args(["-c", &script]).current_dir(self.place.path("")).process_group(0).env_clear();
        shell.env("PATH", format!("{}:{}", binaries.display(), std::env::var("PATH").unwrap())).envs([
            ("AWS_EC2_METADATA_DISABLED", "true"),
            ("ENTANGLE_ENDPOINT", self.node.endpoint()),
            ("ENTANGLE_ACCESS_KEY", pair.access_key()),
            ("ENTANGLE_SECRET_KEY", pair.secret_key()),
            ("ENTANGLE_S3", &self.s3),
            ("ENTANGLE_MESH", &mesh),
            ("ENTANGLE_ADMIN", "off"),
        ]);
        Shell(shell.stdin(Stdio::null()).stdout(output.try_clone().unwrap()).stderr(output).spawn().unwrap())
    }

    #[track_caller]
    fn expect(&self, block: (&str, &str), succeeds: bool, text: &str) {
        let status = ended_in_time(&mut self.start(block).0);
        let output = fs::read_to_string(self.place.path("output")).unwrap();
        assert!(status.success() == succeeds && output.contains(text), "{status}:\n{output}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_restore_and_the_drill_fail_with_a_wrong_key_and_work_with_the_right_one() {
    let reader = Reader::with_backup().await;
    let (drill, restore) = (("backup.md", "Run a drill"), ("backup.md", "Restore"));
    let key = fs::read(reader.place.path("backup.key")).unwrap();
    fs::write(reader.place.path("backup.key"), "0123456789abcdef".repeat(4)).unwrap();
    reader.expect(drill, false, "another key");
    reader.expect(restore, false, "a restore or rescue into");

    fs::write(reader.place.path("backup.key"), key).unwrap();
    reader.expect(drill, true, "1 bucket, 1 object version");
    reader.expect(("backup.md", "Restore a bucket or prefix"), true, "photos-restored");
    // Repeating the first block must not replace the key.
    reader.expect(("backup.md", "Back up a running node or cluster"), true, "The backup is complete.");
    let _serving = reader.start(restore);
    let copy = client(&format!("http://{}", reader.s3), Some(reader.node.credentials()));
    assert_eq!(eventually(async || copy.read_object("photos-restored", "2026/cat", 100).await).await, "a cat");
}
