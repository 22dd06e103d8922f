//! The judgement: what is cosigned, and what is remembered of it before the cosignature leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use ledger::checkpoint::{Checkpoint, SignedCheckpoint};
use ledger::cosignature;
use ledger::note::{NOTE_LEN_MAX, Note, NoteSignature, VerifierKey};
use ledger::policy::Policy;
use ledger::tree::{Hash, ProofError, empty_root, verify_consistency};
use ledger::witness::{AddCheckpoint, RequestError};
use parking_lot::{Mutex, RwLock};
use types::limits::WITNESS_HEADS_PER_SECOND_MAX;
use types::sign::{MlDsaSigner, Signer};

use crate::folder::{Folder, FolderError, Unkept, name_of};
use crate::logs::Logs;
use crate::refusal::Refusal;

/// For so long a head is answered with the signatures that it has; then with newer ones.
const SIGNED_ANEW_AFTER_S: u64 = 60;
/// A clock that is set back by more than this is not signed with.
const SET_BACK_S_MAX: u64 = 60;

/// The private keys of a witness. It signs with both, and whoever asks takes the signature of the key that they know.
#[derive(Clone)]
pub struct Signers {
    /// What a quantum computer does not forge.
    pub ml_dsa: Arc<dyn MlDsaSigner>,
    /// What everybody can check.
    pub ed25519: Arc<dyn Signer>,
}

/// A witness: its keys, the logs that it knows, and what it has cosigned of each. Shared by all who ask.
pub struct Witness {
    folder: Folder,
    signers: Signers,
    keys: [VerifierKey; 2],
    logs: RwLock<Logs>,
    /// By origin, once somebody has asked. Never removed: whoever judges a log holds its lock.
    standings: Mutex<BTreeMap<String, Arc<Mutex<Standing>>>>,
}

/// How a witness stands with one log.
enum Standing {
    /// Its folder was not asked yet.
    Unread,
    /// The last head that it has cosigned, if there is one, and when it wrote down how many.
    Known { head: Option<Arc<Head>>, second: u64, kept: u32 },
    /// What the disk holds is not known, damaged, or older than what was signed. Nothing is signed any more, before a person has looked.
    Broken(String),
}

/// A head that was cosigned.
struct Head {
    size: u64,
    root: Hash,
    /// The whole text: an Ed25519 signature is over extension lines, too.
    text: String,
    /// When, in unix seconds.
    time: u64,
    /// The signature lines that it was answered with.
    lines: String,
}

impl Witness {
    /// A witness of the logs that its folder knows. Without a name it keeps the one that it has, or makes one of its key.
    pub fn new(folder: Folder, name: Option<&str>, signers: Signers) -> Result<Self, FolderError> {
        let keys = folder.keys(name, &signers)?;
        let logs = Logs::read(&folder.logs(), None)?.unwrap_or_default();
        Ok(Self { folder, signers, keys, logs: RwLock::new(logs), standings: Mutex::default() })
    }

    /// The public keys, as policies write them: ML-DSA-44 first, then Ed25519.
    #[must_use]
    pub fn keys(&self) -> &[VerifierKey; 2] {
        &self.keys
    }

    /// The origins of the logs that it knows.
    #[must_use]
    pub fn origins(&self) -> Vec<String> {
        self.logs.read().origins().map(str::to_owned).collect()
    }

    /// Looks whether the policies have changed; says whether they have. After an error, those before count.
    pub fn read_logs(&self) -> Result<bool, FolderError> {
        let read = Logs::read(&self.folder.logs(), Some(&self.logs.read()))?;
        let has_changed = read.is_some();
        if let Some(logs) = read {
            *self.logs.write() = logs;
        }
        Ok(has_changed)
    }

    /// `add-checkpoint`: the signature lines to answer with, once the head is durable. `now` is unix seconds. Waits for the disk.
    pub fn add(&self, request: &[u8], now: u64) -> Result<String, Refusal> {
        let request = AddCheckpoint::from_bytes(request)?;
        let new = request.checkpoint.checkpoint();
        let policy = self.logs.read().accept(&new.origin, request.checkpoint.to_string().as_bytes())?;
        if request.old > new.size {
            return Err(Refusal::Shrinks { old: request.old, size: new.size });
        }
        let standing = Arc::clone(self.standings.lock().entry(new.origin.clone()).or_insert_with(Standing::unread));
        // Held until the head is durable: two requests never judge by the same last head.
        let mut standing = standing.lock();
        let last = standing.read(&self.folder, &new.origin, &self.keys)?;
        let (last, note) = (last.as_deref(), request.checkpoint.note());
        let old = last.map_or(0, |last| last.size);
        if self.has_forgotten(last, &request.checkpoint) {
            return Err(standing.forget(&self.folder, &request.checkpoint));
        }
        if request.old != old {
            return Err(Refusal::Size(old));
        }
        if let Err(reason) = continues(last, new, &request.proof) {
            self.report(&request, last);
            return Err(Refusal::Inconsistent { old, reason });
        }
        // The members of a cluster all ask for the same head.
        if let Some(last) = last.filter(|last| last.text == note.text() && now < last.time + SIGNED_ANEW_AFTER_S) {
            return Ok(last.lines.clone());
        }
        let time = time_after(last, now)?;
        let cosignatures = self.cosign(note.text(), time)?;
        let lines = lines_of(note.text(), cosignatures.iter().cloned())?;
        let kept = note_of(note.text(), known_lines(&policy, note).chain(cosignatures))?;
        let head = Head { size: new.size, root: new.root, text: note.text().to_owned(), time, lines: lines.clone() };
        standing.keep(&self.folder, &new.origin, head, &kept, now)?;
        Ok(lines)
    }

    fn cosign(&self, text: &str, time: u64) -> Result<[NoteSignature; 2], Refusal> {
        let (name, Signers { ml_dsa, ed25519 }) = (self.keys[0].name(), &self.signers);
        let by_ml_dsa = cosignature::sign_ml_dsa(text, name, ml_dsa.as_ref(), time);
        // The origin is the name of a key, and these are short enough.
        let by_ml_dsa = by_ml_dsa.ok_or_else(|| Refusal::Failed("the origin is too long to be signed".to_owned()))?;
        Ok([by_ml_dsa, cosignature::sign(text, name, ed25519.as_ref(), time)])
    }

    /// Whether a head has a signature of this witness that its memory has no room for: it is later than the last one, or another one of
    /// that size. Nobody else can make one.
    fn has_forgotten(&self, last: Option<&Head>, head: &SignedCheckpoint) -> bool {
        let (new, note) = (head.checkpoint(), head.note());
        let is_known = last.is_some_and(|last| new.size < last.size || (new.size, new.root) == (last.size, last.root));
        let is_own =
            |line: &NoteSignature| self.keys.iter().any(|key| key.is_of(line) && key.check(note.text(), line).is_ok());
        !is_known && note.signatures().iter().any(is_own)
    }

    /// The last head that was cosigned of the log whose origin has this SHA-256 (lower-case hex), with the cosignature.
    pub fn checkpoint(&self, origin_hash: &str) -> Result<Option<String>, Refusal> {
        let origin = self.logs.read().origins().find(|origin| name_of(origin) == origin_hash).map(str::to_owned);
        let Some(origin) = origin else { return Ok(None) };
        let head = self.folder.head(&origin, &self.keys).map_err(Refusal::Failed)?;
        Ok(head.map(|head| head.to_string()))
    }

    /// A head does not continue the one that was cosigned. With another root for the same size that is the log's doing: it has forked, was
    /// set back, or somebody has its key. Else the proof may be at fault, which anybody can have sent.
    fn report(&self, request: &AddCheckpoint, last: Option<&Head>) {
        let new = request.checkpoint.checkpoint();
        let origin = &new.origin;
        if last.is_none_or(|last| last.size != new.size || last.root == new.root) {
            let cosigned = last.map_or(0, |last| last.size);
            tracing::warn!(%origin, cosigned, submitted = new.size, "a consistency proof does not verify");
            return;
        }
        let kept = self.folder.keep_refused(origin, &request.checkpoint.to_string());
        let evidence = kept.map_or_else(|error| error.to_string(), |path| path.display().to_string());
        tracing::error!(%origin, size = new.size, %evidence, "A LOG CONTRADICTS ITSELF: it has signed two roots for one size");
    }
}

/// Whether a head continues the last one, by the proof.
fn continues(last: Option<&Head>, new: &Checkpoint, proof: &[Hash]) -> Result<(), ProofError> {
    match last.filter(|last| last.size > 0) {
        Some(last) => verify_consistency(last.size, new.size, proof, &last.root, &new.root),
        None if !proof.is_empty() => Err(ProofError::Length { wanted: 0, found: proof.len() }),
        None if new.size == 0 && new.root != empty_root() => Err(ProofError::Root),
        None => Ok(()),
    }
}

/// The time to sign with. It never goes back: a signature says that there was no later head at its time.
fn time_after(last: Option<&Head>, now: u64) -> Result<u64, Refusal> {
    let last = last.map_or(0, |last| last.time);
    if now == 0 || now.saturating_add(SET_BACK_S_MAX) < last {
        return Err(Refusal::Failed(format!(
            "its clock reads {now} s after 1970, but it last signed at {last}; correct the clock, or create a new \
             witness if the clock was wrong then"
        )));
    }
    Ok(now.max(last))
}

/// The lines of the log and of its members: they hold, and what else a stranger has added is not kept.
fn known_lines<'a>(policy: &'a Policy, note: &'a Note) -> impl Iterator<Item = NoteSignature> + 'a {
    let keys = policy.logs().iter().map(|log| &log.key).chain(policy.witnesses().iter().map(|witness| &witness.key));
    let keys: Vec<&VerifierKey> = keys.collect();
    note.signatures().iter().filter(move |line| keys.iter().any(|key| key.is_of(line))).cloned()
}

fn note_of(text: &str, lines: impl Iterator<Item = NoteSignature>) -> Result<String, Refusal> {
    let mut note = Note::new(text.to_owned()).map_err(|error| RequestError::Checkpoint(error.into()))?;
    lines.for_each(|line| note.push(line));
    let note = note.to_string();
    // It could not be read again.
    if note.len() > NOTE_LEN_MAX { Err(RequestError::TooLong(note.len()).into()) } else { Ok(note) }
}

/// The signature lines alone.
fn lines_of(text: &str, lines: impl Iterator<Item = NoteSignature>) -> Result<String, Refusal> {
    Ok(note_of(text, lines)?.split_off(text.len() + 1))
}

impl Standing {
    fn unread() -> Arc<Mutex<Self>> {
        Arc::new(Mutex::new(Self::Unread))
    }

    /// The last head that was cosigned.
    fn read(&mut self, folder: &Folder, origin: &str, keys: &[VerifierKey]) -> Result<Option<Arc<Head>>, Refusal> {
        if matches!(self, Self::Unread) {
            *self = match folder.head(origin, keys) {
                Ok(head) => Self::Known { head: head.map(|head| Arc::new(Head::of(&head, keys))), second: 0, kept: 0 },
                Err(reason) => {
                    tracing::error!(
                        origin,
                        %reason,
                        "this witness has lost the record of what it signed, and signs nothing for this log"
                    );
                    Self::Broken(reason)
                }
            };
        }
        match self {
            Self::Known { head, .. } => Ok(head.clone()),
            Self::Broken(reason) => Err(Refusal::Failed(reason.clone())),
            Self::Unread => Err(Refusal::Failed("its stored checkpoints were not read".to_owned())),
        }
    }

    /// Makes a head durable, which counts from then on.
    fn keep(&mut self, folder: &Folder, origin: &str, new: Head, note: &str, now: u64) -> Result<(), Refusal> {
        let Self::Known { head, second, kept } = self else {
            return Err(Refusal::Failed("its stored checkpoints were not read".to_owned()));
        };
        if *second != now {
            (*second, *kept) = (now, 0);
        }
        if *kept >= WITNESS_HEADS_PER_SECOND_MAX {
            return Err(Refusal::TooOften);
        }
        *kept += 1;
        match folder.keep_head(origin, note) {
            Ok(()) => {
                *head = Some(Arc::new(new));
                Ok(())
            }
            Err(Unkept { reason, is_certain }) => {
                tracing::error!(origin, %reason, "a checkpoint could not be made durable, and was not cosigned");
                if !is_certain {
                    *self = Self::Broken(format!("{reason}; restart it once its disk is repaired"));
                }
                Err(Refusal::Failed(reason))
            }
        }
    }

    /// Somebody has shown a head that the witness has signed and does not know: it never signs a head of this log again, whoever starts it.
    fn forget(&mut self, folder: &Folder, head: &SignedCheckpoint) -> Refusal {
        let origin = &head.checkpoint().origin;
        let reason = folder.keep_forgotten(origin, &head.to_string());
        tracing::error!(origin, %reason, "THIS WITNESS HAS FORGOTTEN WHAT IT HAS SIGNED, and no longer signs this log");
        *self = Self::Broken(reason.clone());
        Refusal::Failed(reason)
    }
}

impl Head {
    /// What the folder has kept, with signatures that hold.
    fn of(kept: &SignedCheckpoint, keys: &[VerifierKey]) -> Self {
        let (head, note) = (kept.checkpoint(), kept.note());
        let own: Vec<_> =
            keys.iter().filter_map(|key| Some((key, note.signatures().iter().find(|line| key.is_of(line))?))).collect();
        let time = own.iter().filter_map(|(key, line)| key.check(note.text(), line).ok()?).max().unwrap_or_default();
        let lines = lines_of(note.text(), own.into_iter().map(|(_, line)| line.clone())).unwrap_or_default();
        Self { size: head.size, root: head.root, text: note.text().to_owned(), time, lines }
    }
}
