//! A witness through its own door: what it signs, what it refuses with which status, and what it remembers.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::sync::Arc;

use ed25519_dalek::{Signer as _, SigningKey};
use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::note::{KeyKind, VerifierKey};
use ledger::tree::{Frontier, Hash, HashReadError, HashReader, consistency_proof, empty_root, leaf_hash};
use ledger::witness::{AddCheckpoint, cosignature_from_answer};
use types::sign::{MlDsaSigner, Signer};
use witness::{Folder, FolderError, Refusal, Signers, Witness};

const ORIGIN: &str = "log.example/1";
const NOW: u64 = 1_700_000_000;

struct Key(SigningKey);

impl Key {
    fn new(seed: u8) -> Self {
        Self(SigningKey::from_bytes(&[seed; 32]))
    }

    fn verifier(&self, name: &str, kind: KeyKind) -> VerifierKey {
        VerifierKey::new(name, kind, &self.public_key()).unwrap()
    }
}

impl Signer for Key {
    fn public_key(&self) -> [u8; 32] {
        self.0.verifying_key().to_bytes()
    }

    fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }
}

struct MlDsaKey(ml_dsa::SigningKey<ml_dsa::MlDsa44>, Vec<u8>);

impl MlDsaSigner for MlDsaKey {
    fn public_key(&self) -> &[u8] {
        &self.1
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        ml_dsa::Signer::sign(&self.0, message).encode().to_vec()
    }
}

fn signers(seed: u8) -> Signers {
    let key = ml_dsa::SigningKey::from_seed(&[seed; 32].into());
    let public = ml_dsa::Keypair::verifying_key(&key).encode().to_vec();
    Signers { ml_dsa: Arc::new(MlDsaKey(key, public)), ed25519: Arc::new(Key::new(seed)) }
}

/// A log of up to 256 leaves, which all hold `word` from the leaf `fork` on.
struct Log(Vec<Hash>);

impl Log {
    fn new(fork: u64, word: &str) -> Self {
        Self((0..200_u64).map(|n| leaf_hash(format!("{}{n}", if n < fork { "" } else { word }).as_bytes())).collect())
    }

    fn root(&self, size: usize) -> Hash {
        let mut frontier = Frontier::new();
        self.0[..size].iter().for_each(|leaf| frontier.append(*leaf));
        frontier.root()
    }

    fn head(&self, size: usize) -> SignedCheckpoint {
        SignedCheckpoint::sign(Checkpoint::new(ORIGIN, size as u64, self.root(size)), &Key::new(1)).unwrap()
    }

    fn request(&self, old: usize, size: usize) -> AddCheckpoint {
        let proof = if old == 0 { Vec::new() } else { consistency_proof(self, old as u64, size as u64).unwrap() };
        AddCheckpoint { old: old as u64, proof, checkpoint: self.head(size) }
    }
}

impl HashReader for Log {
    fn read_hashes(&self, level: u8, first: u64, out: &mut [Hash]) -> Result<(), HashReadError> {
        assert_eq!(level, 0, "so small is the log");
        let first = usize::try_from(first).unwrap();
        out.copy_from_slice(&self.0[first..first + out.len()]);
        Ok(())
    }
}

/// What the operator and the binary do before a witness is there.
fn open(root: &Path) -> Result<Witness, FolderError> {
    let folder = Folder::open(root)?;
    if folder.is_new() {
        std::fs::write(root.join("witness.key"), "it exists").unwrap();
    }
    Witness::new(folder, Some("witness.example/1"), signers(9))
}

fn policy(quorum: &str) -> String {
    let member = |n: u8| format!("witness r{n} {}\n", Key::new(n).verifier(&format!("node-{n}"), KeyKind::Cosignature));
    format!("log {}\n{}{}{quorum}", Key::new(1).verifier(ORIGIN, KeyKind::Ed25519), member(2), member(3))
}

fn witness() -> (tempfile::TempDir, Witness) {
    let root = tempfile::tempdir().unwrap();
    drop(open(root.path()).unwrap());
    std::fs::write(root.path().join("logs/log"), policy("quorum none\n")).unwrap();
    let witness = open(root.path()).unwrap();
    (root, witness)
}

fn read(path: &Path) -> SignedCheckpoint {
    SignedCheckpoint::from_bytes(&std::fs::read(path).unwrap()).unwrap()
}

fn add(witness: &Witness, request: &AddCheckpoint) -> Result<String, Refusal> {
    witness.add(request.to_string().as_bytes(), NOW)
}

fn status(witness: &Witness, request: &AddCheckpoint) -> u16 {
    add(witness, request).map_or_else(|refusal| refusal.status(), |_| 200)
}

#[test]
fn what_continues_is_cosigned_and_nothing_else() {
    let (root, witness) = witness();
    let (log, fork) = (Log::new(200, ""), Log::new(7, "fork"));
    assert_eq!(witness.origins(), [ORIGIN]);
    assert_eq!(add(&witness, &log.request(5, 9)), Err(Refusal::Size(0)));
    let first = log.request(0, 10);
    let answer = add(&witness, &first).unwrap();
    let text = first.checkpoint.note().text();
    assert_eq!(witness.keys().each_ref().map(VerifierKey::kind), [KeyKind::MlDsa44, KeyKind::Cosignature]);
    for key in witness.keys() {
        let line = cosignature_from_answer(text, answer.as_bytes(), key).unwrap();
        assert_eq!(key.check(text, &line), Ok(Some(NOW)));
    }
    // The same head again: the same signatures for a minute, and newer ones then.
    let again = |now| witness.add(log.request(10, 10).to_string().as_bytes(), now).unwrap();
    assert!(again(NOW + 59) == answer && again(NOW + 60) != answer && again(NOW) == again(NOW + 60));
    assert_eq!(add(&witness, &log.request(0, 20)), Err(Refusal::Size(10)));
    assert_eq!(add(&witness, &log.request(9, 20)), Err(Refusal::Size(10)));
    assert_eq!(status(&witness, &AddCheckpoint { old: 30, ..log.request(10, 20) }), 400);

    // Another history, and proofs that are wrong in one place.
    assert_eq!(status(&witness, &fork.request(10, 20)), 422);
    // Nobody can make an honest log look like a liar, nor take the place that the heads of a real fork will need.
    let vain = AddCheckpoint { proof: vec![[7; 32]], ..log.request(10, 10) };
    assert_eq!(status(&witness, &vain), 422);
    assert!(!root.path().join("refused").read_dir().unwrap().any(|_| true), "the proof alone may be wrong");
    assert_eq!(status(&witness, &fork.request(10, 10)), 422);
    // The first pair is kept, and either file is a checkpoint that any tool reads.
    assert_eq!(status(&witness, &Log::new(3, "again").request(10, 10)), 422);
    let mut evidence: Vec<_> =
        root.path().join("refused").read_dir().unwrap().map(|file| file.unwrap().path()).collect();
    evidence.sort_unstable();
    let roots: Vec<Hash> = evidence.iter().map(|path| read(path).checkpoint().root).collect();
    assert_eq!(roots, [log.root(10), fork.root(10)]);
    assert!(evidence.iter().all(|path| read(path).note().signatures().iter().any(|line| line.name == ORIGIN)));
    let good = log.request(10, 20);
    for at in 0..good.proof.len() {
        let mut bad = good.clone();
        bad.proof[at][0] ^= 1;
        assert_eq!(status(&witness, &bad), 422);
    }
    let longer = AddCheckpoint { proof: [&good.proof[..], &[[0; 32]]].concat(), ..good.clone() };
    assert_eq!(status(&witness, &longer), 422);
    assert_eq!(status(&witness, &good), 200);
    assert_eq!(add(&witness, &good), Err(Refusal::Size(20)), "and not twice from the same old head");
}

#[test]
fn the_empty_log_has_one_root() {
    let (_root, witness) = witness();
    let log = Log::new(200, "");
    let empty = |root| {
        let checkpoint = SignedCheckpoint::sign(Checkpoint::new(ORIGIN, 0, root), &Key::new(1)).unwrap();
        AddCheckpoint { old: 0, proof: Vec::new(), checkpoint }
    };
    assert_eq!(status(&witness, &empty([0; 32])), 422);
    assert_eq!(status(&witness, &AddCheckpoint { proof: vec![[0; 32]], ..log.request(0, 5) }), 422);
    assert_eq!(status(&witness, &empty(empty_root())), 200);
    assert_eq!(status(&witness, &empty(empty_root())), 200);
    assert_eq!(status(&witness, &log.request(0, 5)), 200);
}

#[test]
fn only_logs_that_it_knows_and_with_their_quorum() {
    let (root, witness) = witness();
    let log = Log::new(200, "");
    let mut stranger = log.request(0, 5);
    stranger.checkpoint =
        SignedCheckpoint::sign(Checkpoint::new("other.example", 5, log.root(5)), &Key::new(1)).unwrap();
    assert_eq!(status(&witness, &stranger), 404);
    stranger.checkpoint = SignedCheckpoint::sign(Checkpoint::new(ORIGIN, 5, log.root(5)), &Key::new(4)).unwrap();
    assert_eq!(status(&witness, &stranger), 403, "a key that is not the log's");
    let mut forged = log.request(0, 5).to_string().into_bytes();
    let at = forged.len() - 10;
    forged[at] = if forged[at] == b'A' { b'B' } else { b'A' };
    assert_eq!(witness.add(&forged, NOW).unwrap_err().status(), 403);
    assert_eq!(witness.add(b"old 0\n", NOW).unwrap_err().status(), 400);
    assert_eq!(witness.add(&[b'x'; 20_000], NOW).unwrap_err().status(), 413);

    // The operator asks for a majority of the members besides. It is read while the witness runs.
    assert!(!witness.read_logs().unwrap());
    std::fs::write(root.path().join("logs/log"), policy("group members 2 r2 r3\nquorum members\n")).unwrap();
    assert!(witness.read_logs().unwrap());
    let mut request = log.request(0, 5);
    assert_eq!(status(&witness, &request), 403);
    for member in [2, 3] {
        assert_eq!(status(&witness, &request), 403);
        request.checkpoint.cosign(&format!("node-{member}"), &Key::new(member), NOW);
    }
    assert_eq!(status(&witness, &request), 200);
    std::fs::write(root.path().join("logs/log"), "no policy").unwrap();
    assert!(matches!(witness.read_logs(), Err(FolderError::Policy { .. })));
    assert_eq!(witness.origins(), [ORIGIN], "those before count");
}

#[test]
fn it_remembers_over_a_restart_and_signs_nothing_if_it_cannot() {
    let (root, first) = witness();
    let (log, fork) = (Log::new(200, ""), Log::new(7, "fork"));
    assert!(matches!(open(root.path()), Err(FolderError::InUse(_))));
    // A stranger's line beside those that are known is not kept.
    let mut request = log.request(0, 10);
    request.checkpoint.cosign("node-2", &Key::new(2), NOW);
    request.checkpoint.cosign("stranger", &Key::new(8), NOW);
    assert_eq!(status(&first, &request), 200);
    let head = root.path().join("heads").read_dir().unwrap().next().unwrap().unwrap().path();
    let name = head.file_name().unwrap().to_str().unwrap();
    let shown = |witness: &Witness| {
        let shown = SignedCheckpoint::from_bytes(witness.checkpoint(name).unwrap().unwrap().as_bytes()).unwrap();
        let names: Vec<String> = shown.note().signatures().iter().map(|line| line.name.clone()).collect();
        (shown.checkpoint().size, names.join(" "))
    };
    assert_eq!(shown(&first), (10, format!("{ORIGIN} node-2 witness.example/1 witness.example/1")));
    drop(first);

    let again = open(root.path()).unwrap();
    assert_eq!(status(&again, &fork.request(0, 20)), 409);
    assert_eq!(status(&again, &fork.request(10, 20)), 422);
    assert_eq!(status(&again, &log.request(10, 20)), 200);
    assert_eq!(shown(&again), (20, format!("{ORIGIN} witness.example/1 witness.example/1")));
    assert_eq!(again.checkpoint("00").unwrap(), None);
    drop(again);

    // What is damaged is not taken for a log that was never seen.
    let mut bytes = std::fs::read(&head).unwrap();
    bytes[ORIGIN.len() + 1] ^= 1;
    std::fs::write(&head, bytes).unwrap();
    let damaged = open(root.path()).unwrap();
    assert_eq!(status(&damaged, &log.request(0, 30)), 500);
    assert_eq!(status(&damaged, &log.request(20, 30)), 500);
    drop(damaged);
    std::fs::remove_file(root.path().join("witness.key")).unwrap();
    assert!(matches!(Folder::open(root.path()), Err(FolderError::NoKey(_))));
    std::fs::write(root.path().join("witness.key"), "it exists").unwrap();
    std::fs::remove_dir_all(root.path().join("heads")).unwrap();
    assert!(matches!(Folder::open(root.path()), Err(FolderError::Forgotten(_))));
}

#[test]
fn it_keeps_its_name() {
    let root = tempfile::tempdir().unwrap();
    let named = |name| Witness::new(Folder::open(root.path()).unwrap(), name, signers(9));
    assert!(matches!(named(Some("a name")), Err(FolderError::Name(_))));
    let keys = named(None).unwrap().keys().clone();
    assert!(keys[0].name().starts_with("entangle-witness-"), "{}", keys[1]);
    assert_eq!(named(Some(keys[0].name())).unwrap().keys(), &keys);
    assert!(matches!(named(Some("other")), Err(FolderError::Name(_))));
    let other = Witness::new(Folder::open(root.path()).unwrap(), None, signers(8));
    assert!(matches!(other, Err(FolderError::Name(_))), "the name belongs to the key");
}

/// An old folder, or a copy that was served meanwhile: what it has signed since then is held against it.
#[test]
fn a_witness_that_was_set_back_never_signs_again() {
    let (root, witness) = witness();
    let log = Log::new(200, "");
    assert_eq!(status(&witness, &log.request(0, 10)), 200);
    let heads = root.path().join("heads");
    let head = heads.read_dir().unwrap().next().unwrap().unwrap().path();
    let old = std::fs::read(&head).unwrap();
    let mut later = log.request(10, 20);
    let answer = add(&witness, &later).unwrap();
    let text = later.checkpoint.note().text().to_owned();
    // Its own signature under what it knows is nothing new, nor is one under what came before, or one that does not hold.
    let mut known = log.request(20, 20);
    known.checkpoint.push(cosignature_from_answer(&text, answer.as_bytes(), &witness.keys()[0]).unwrap());
    assert_eq!(status(&witness, &known), 200);
    assert_eq!(status(&witness, &log.request(20, 30)), 200);
    assert_eq!(status(&witness, &known), 409);
    let mut forged = log.request(30, 40);
    forged.checkpoint.push(cosignature_from_answer(&text, answer.as_bytes(), &witness.keys()[0]).unwrap());
    assert_eq!(status(&witness, &forged), 200);
    drop(witness);

    std::fs::write(&head, old).unwrap();
    for key in 0..2 {
        let witness = open(root.path()).unwrap();
        later.checkpoint.push(cosignature_from_answer(&text, answer.as_bytes(), &witness.keys()[key]).unwrap());
        let refused = add(&witness, &later).unwrap_err();
        assert!(refused.status() == 500 && refused.to_string().contains("create a new witness"), "{refused}");
        assert_eq!(status(&witness, &log.request(10, 15)), 500, "it is known after a restart, too");
    }
    let evidence = root.path().join("refused").read_dir().unwrap().next().unwrap().unwrap().path();
    assert_eq!((evidence.extension().unwrap().to_str(), read(&evidence).checkpoint().size), (Some("forgotten"), 20));
}

/// A signature says that there was no later head at its time: so none may have an earlier time than one before it.
#[test]
fn its_time_never_goes_back() {
    let (root, witness) = witness();
    let log = Log::new(200, "");
    let signed_at = |witness: &Witness, old, size, now| {
        let request = log.request(old, size);
        let answer = witness.add(request.to_string().as_bytes(), now)?;
        let text = request.checkpoint.note().text();
        let line = cosignature_from_answer(text, answer.as_bytes(), &witness.keys()[0]).unwrap();
        Ok::<_, Refusal>(witness.keys()[0].check(text, &line).unwrap().unwrap())
    };
    assert_eq!(signed_at(&witness, 0, 10, 0).unwrap_err().status(), 500, "no clock");
    assert_eq!(signed_at(&witness, 0, 10, NOW), Ok(NOW));
    assert_eq!(signed_at(&witness, 10, 20, NOW - 60), Ok(NOW));
    drop(witness);
    let witness = open(root.path()).unwrap();
    assert_eq!(signed_at(&witness, 20, 30, NOW - 1), Ok(NOW));
    assert_eq!(signed_at(&witness, 30, 40, NOW - 61).unwrap_err().status(), 500);
    assert_eq!(signed_at(&witness, 30, 40, NOW + 5), Ok(NOW + 5));
}

/// Whoever comes at the same time, heads are signed in one line, each from the one before.
#[test]
fn requests_at_once_never_set_it_back() {
    let (_root, witness) = witness();
    let log = Log::new(200, "");
    let signed = std::sync::Mutex::new(Vec::new());
    let clock = std::sync::atomic::AtomicU64::new(NOW);
    std::thread::scope(|scope| {
        for asker in 0..4_usize {
            let (witness, log, signed, clock) = (&witness, &log, &signed, &clock);
            scope.spawn(move || {
                let mut old = 0;
                for size in (1..150).filter(|size| size % 4 == asker) {
                    loop {
                        let now = clock.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
                        if old > size {
                            break;
                        }
                        let request = log.request(old, size);
                        match witness.add(request.to_string().as_bytes(), now) {
                            Ok(_) => break signed.lock().unwrap().push((old, size)),
                            Err(Refusal::Size(found)) => old = usize::try_from(found).unwrap(),
                            Err(other) => panic!("{other}"),
                        }
                    }
                }
            });
        }
    });
    let mut signed = signed.into_inner().unwrap();
    signed.retain(|(old, size)| old != size);
    signed.sort_unstable();
    assert!(signed.len() > 3, "{signed:?}");
    let chain = signed.windows(2).all(|pair| pair[0].1 == pair[1].0);
    assert!(chain && signed[0].0 == 0, "each head continues the one before: {signed:?}");
}

#[test]
fn a_log_that_grows_all_the_time_is_slowed_down() {
    let (_root, witness) = witness();
    let log = Log::new(200, "");
    for size in 1..=32 {
        assert_eq!(status(&witness, &log.request(size - 1, size)), 200);
    }
    assert_eq!(add(&witness, &log.request(32, 33)), Err(Refusal::TooOften));
    assert_eq!(status(&witness, &log.request(32, 32)), 200, "that costs nothing");
    assert!(witness.add(log.request(32, 33).to_string().as_bytes(), NOW + 1).is_ok());
}
