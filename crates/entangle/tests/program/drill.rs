//! A drill: one member of three is stopped, what is in its folder is changed or exchanged for what was there earlier, and it is started
//! again. Each time it is noticed, with a message that says what to do; what can be made good is; and nobody is ever given anything wrong.

use std::collections::BTreeMap;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use testkit::disk::{copy_folder, files};
use testkit::wait::{eventually, until};

use crate::cluster::{change, founded, join, read_at};
use crate::support::{Ended, Place, Serving};

/// A cluster whose third member is somebody's prey.
struct Drill {
    place: Place,
    first: Serving,
    second: Serving,
    objects: BTreeMap<String, Vec<u8>>,
}

impl Drill {
    async fn begin() -> (Self, Serving) {
        let place = Place::new();
        let first = founded(&place);
        first.client().create_bucket("photos").await.unwrap();
        let (second, third) = (join(&place, "second", "data"), join(&place, "third", "data"));
        change(&place, &first, &["add", "second"]);
        change(&place, &first, &["add", "third"]);
        let mut drill = Self { place, first, second, objects: BTreeMap::new() };
        drill.write(&third, "first").await;
        (drill, third)
    }

    /// Short ones, and long ones, whose bytes are in the vaults of two members.
    async fn write(&mut self, at: &Serving, round: &str) {
        for (number, len) in [20, 6_000, 300_000, 300_001, 300_002, 50].into_iter().enumerate() {
            let (key, body) = (format!("{round}-{number}"), vec![b'a' + u8::try_from(number).unwrap(); len]);
            let client = at.client_with(&self.place, "data-keys");
            // A node that has just started is not ready at once.
            eventually(async || client.put_object("photos", &key, body.clone()).await).await;
            self.objects.insert(key, body);
        }
    }

    /// Every object, as a node gives it.
    async fn reads_right(&self, node: &Serving) {
        for (key, body) in &self.objects {
            assert!(read_at(&self.place, node, key).await == *body, "{key}\n{}", node.log());
        }
    }

    fn verify(&self) -> Ended {
        self.place.run(&["ledger", "verify", "--data", "third", "--json"])
    }

    /// Starts the third member, which must end by itself.
    fn ends(&self) -> Ended {
        let arguments = ["serve", "--data", "third", "--s3", "127.0.0.1:0", "--admin", "off", "--log", "off"];
        Ended::of(self.place.command(&arguments))
    }

    /// The others do not take the third member any more, however often it is started.
    fn is_refused(&self, why: &str) {
        let ended = self.ends();
        assert_eq!(ended.code, 1, "{ended:?}");
        for said in
            [why, "refuses this node permanently", "rolled back", "start this node again", "entangle cluster replace"]
        {
            assert!(ended.sentence().contains(said), "{ended:?}");
        }
    }

    /// The largest of the third member's files whose path has all of these in it.
    fn file(&self, parts: &[&str]) -> PathBuf {
        let found = files(&self.place.path("third")).into_iter().filter(|path| {
            let path = path.strip_prefix(self.place.path("third")).unwrap().to_string_lossy().into_owned();
            parts.iter().all(|part| path.contains(part))
        });
        // Chunk names begin with their time. Of two with one size, the older is from a failed attempt, and nothing refers to it.
        let rank = |path: &PathBuf| (used(path).len(), path.file_name().map(ToOwned::to_owned));
        found.max_by_key(rank).unwrap_or_else(|| panic!("no file like {parts:?}"))
    }

    fn receipt(&self, at: &Serving, key: &str) -> Ended {
        let object = format!("s3://photos/{key}");
        self.place.run(&[
            "receipt",
            "get",
            &object,
            "--endpoint",
            at.endpoint(),
            "--keys",
            "data-keys",
            "--out",
            "receipt",
        ])
    }
}

/// What was written of a file: the zeros at the end of a reserved one do not count.
fn used(path: &Path) -> Vec<u8> {
    let mut bytes = std::fs::read(path).unwrap();
    let empty =
        bytes.rchunks(4096).take_while(|piece| **piece == [0; 4096][..piece.len()]).map(<[u8]>::len).sum::<usize>();
    bytes.truncate(bytes.len() - empty);
    let last = bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    bytes.truncate(last);
    bytes
}

/// Changes a byte; a second time undoes it.
fn flip(path: &Path, offset: usize) {
    let file = std::fs::File::options().read(true).write(true).open(path).unwrap();
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset as u64).unwrap();
    file.write_all_at(&[byte[0] ^ 0x55], offset as u64).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_changed_in_a_members_folder_is_noticed_and_never_served() {
    let (mut drill, third) = Drill::begin().await;
    // `verify` checks the bodies of the stored state, which has a write only once the write is in the ledger.
    until(async || drill.receipt(&third, "first-5").code == 0).await;
    third.stop();
    let sound = drill.verify();
    assert_eq!(sound.code, 0, "{sound:?}");

    // What it needs in order to say anything: it does not start.
    let middle = |path: PathBuf| vec![(used(&path).len() / 2, path)];
    let refusals = [
        ("journal", middle(drill.file(&["epochs", "journal/segment"]))),
        ("journal", vec![(20, drill.file(&["epochs", "journal/segment"]))]),
        ("membership", vec![(5, drill.file(&["epochs", "membership"]))]),
    ];
    for (number, (part, flips)) in refusals.iter().enumerate() {
        flips.iter().for_each(|(offset, path)| flip(path, *offset));
        let verified = drill.verify();
        assert_eq!((verified.code, &verified.json()["verified"]), (3, &false.into()), "{flips:?}: {verified:?}");
        assert!(!verified.out.contains("belongs to replica"), "{flips:?}: {verified:?}");
        let ended = drill.ends();
        assert_eq!(ended.code, 1, "{flips:?}: {ended:?}");
        for said in [*part, "entangle ledger verify", "entangle cluster replace"] {
            assert!(ended.sentence().contains(said), "{flips:?}: {ended:?}");
        }
        flips.iter().for_each(|(offset, path)| flip(path, *offset));
        drill.first.client().put_object("photos", &format!("meanwhile-{number}"), "they go on").await.unwrap();
    }

    // The body of a large object: it is given from the copy of another member, and made whole again.
    let body = drill.file(&["vault"]);
    let whole = std::fs::read(&body).unwrap();
    flip(&body, whole.len() / 2);
    assert_eq!(drill.verify().code, 3);
    let third = drill.place.serve(&["--data", "third"]);
    drill.reads_right(&third).await;
    let says_so = || third.log().contains("it was replaced by the copy of another member");
    until(async || std::fs::read(&body).unwrap() == whole && says_so()).await;
    third.stop();
    let mended = drill.verify();
    assert_eq!(mended.code, 0, "{mended:?}");

    // Its state and its ledger: it takes them from the others, at its start or while it serves.
    let state =
        || format!("state-{}/", std::fs::read_to_string(drill.place.path("third/state.current")).unwrap().trim());
    for part in ["state", "hash-0", "mark", "side", "entries"] {
        let path =
            if part == "state" { drill.file(&[&state(), ".jnl"]) } else { drill.place.path("third/ledger").join(part) };
        let offsets = match part {
            "mark" => vec![24, 512 + 24],
            "side" => {
                vec![used(&path).windows(7).position(|name| name == b"first-0").expect("side records are readable")]
            }
            "entries" => (100..used(&path).len()).step_by(128).collect(),
            _ => vec![used(&path).len() / 2],
        };
        offsets.iter().for_each(|offset| flip(&path, *offset));
        assert_eq!(drill.verify().code, 3, "{part}");
        let third = drill.place.serve(&["--data", "third"]);
        drill.reads_right(&third).await;
        let scrub = ["scrub", "--endpoint", third.endpoint(), "--keys", "data-keys"];
        eventually(async || drill.place.run(&scrub).succeeded()).await;
        eventually(async || drill.receipt(&third, "first-0").succeeded()).await;
        assert!(third.log().contains("check the disk"), "{part}: {}", third.log());
        third.stop();
        let healed = drill.verify();
        assert_eq!(healed.code, 0, "{part}: {healed:?}");
    }

    // The whole state: the others have it.
    std::fs::remove_dir_all(drill.place.path("third").join(state())).unwrap();
    let third = drill.place.serve(&["--data", "third"]);
    drill.write(&third, "again").await;
    drill.reads_right(&third).await;
    assert_eq!(drill.receipt(&third, "first-0").code, 0, "{}", third.log());
    third.stop();
    let fetched = drill.verify();
    assert_eq!(fetched.code, 0, "{fetched:?}");

    // What cannot be mended is replaced, and everything is where it was.
    let journal = drill.file(&["epochs", "journal/segment"]);
    flip(&journal, used(&journal).len() / 2);
    let fourth = join(&drill.place, "fourth", "second");
    change(&drill.place, &drill.first, &["replace", "third", "fourth"]);
    drill.reads_right(&fourth).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_old_copy_of_a_members_folder_is_refused_also_by_those_who_have_restarted() {
    let (mut drill, third) = Drill::begin().await;
    third.stop();
    let (folder, old) = (drill.place.path("third"), drill.place.path("old"));
    copy_folder(&folder, &old);
    let third = drill.place.serve(&["--data", "third"]);
    drill.write(&third, "later").await;
    third.stop();
    std::fs::remove_dir_all(&folder).unwrap();
    copy_folder(&old, &folder);
    let sound = drill.verify();
    assert_eq!(sound.code, 0, "nothing in the folder itself can tell: {sound:?}");
    drill.is_refused("was known durable to");
    // Who starts again has forgotten how far it had heard the third one, and not what that has proposed.
    drill.first.stop();
    drill.second.stop();
    drill.first = drill.place.serve(&[]);
    drill.second = drill.place.serve(&["--data", "second"]);
    std::fs::remove_dir_all(&folder).unwrap();
    copy_folder(&old, &folder);
    drill.is_refused("has proposed commands in incarnation");
    drill.reads_right(&drill.first).await;
    drill.reads_right(&drill.second).await;
}
