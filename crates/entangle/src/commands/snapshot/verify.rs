//! `entangle snapshot verify`: reads the files of an export for the checks of the crate `verify`.

use std::num::NonZero;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::Context as _;
use ledger::Policy;
use ledger::policy::CheckError;
use ledger::proof::ProofCheckError;
use ledger::receipt::{Level, VerifyError};
use ledger::snapshot::{Leaf, Placed, Seal, SealError};
use serde_json::json;
use types::OrderKey;

use super::proof::{
    Inventory, Objects, Problem, RECEIPT, RECEIPT_FILE_LEN_MAX, check_file, open_regular, proof_file,
    read_customer_keys, unverified,
};
use crate::cli::snapshot::VerifyArgs;
use crate::commands::receipt::{read_within, receipt_in};
use crate::commands::trust::Trust;
use crate::console::{Console, Report, bytes, count, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::progress::Progress;
use crate::settings::Environment;
use crate::when;

/// Differences that are named; the rest are only counted.
const PROBLEMS_SHOWN_MAX: usize = 100;
/// Files that the threads share between two updates of the progress.
const BATCH_FILES: usize = 256;
const THREADS_MAX: usize = 16;

/// A directory, and what it is checked against.
pub(crate) struct Verification<'a> {
    pub(crate) directory: &'a Path,
    /// The export that has the proof; usually the directory itself.
    pub(crate) export: &'a Path,
    pub(crate) policy: &'a Policy,
    pub(crate) customer_keys: &'a [[u8; 32]],
    /// The root in hex, if only one is acceptable.
    pub(crate) root: Option<&'a str>,
}

/// The result for a directory whose proof is valid.
pub(crate) struct Findings {
    pub(crate) seal: Seal,
    /// The number of paths at which the directory differs.
    pub(crate) problem_count: u64,
    /// Each with its path, and with the object's key if that cannot be a path.
    problems: Vec<(Problem, String, Option<String>)>,
    cosigned_by: Vec<String>,
    bytes: u64,
}

pub(super) fn run(args: &VerifyArgs, console: Console, environment: &Environment) -> anyhow::Result<Report> {
    let trust = Trust::find(&args.policy, environment)?;
    let name = args.directory.display().to_string();
    if !args.directory.is_dir() {
        return Err(Failure::new(Exit::NotFound, format!("{name} is not a directory; name an export")).into());
    }
    let export = args.proof.as_deref().unwrap_or(&args.directory);
    let (customer_keys, mut policy_path) = (&read_customer_keys(&args.customer_keys)?, trust.path.as_path());
    let verified = read_receipt(export).and_then(|receipt| {
        let (path, policy) = trust.for_file(&receipt).map_err(unverified)?;
        policy_path = path;
        let (directory, root) = (args.directory.as_path(), args.root.as_deref());
        Verification { directory, export, policy, customer_keys, root }.run(&mut Progress::new(&console))
    });
    let mut report = match verified {
        Ok(findings) => findings.report(&name, console),
        Err(error) => match error.downcast_ref::<Failure>() {
            Some(Failure { exit: Exit::Unverified, sentence }) => Report {
                exit: Exit::Unverified,
                json: json!({ "verified": false, "reason": sentence }),
                text: format!("{} {sentence}.", console.style.bad("Not verified:")),
            },
            _ => return Err(error),
        },
    };
    report.json["directory"] = json!(name);
    report.json["policy"] = json!(policy_path.display().to_string());
    Ok(report)
}

impl Verification<'_> {
    /// Blocks. A proof that is not valid is a [`Failure`] with [`Exit::Unverified`].
    pub(crate) fn run(&self, progress: &mut Progress) -> anyhow::Result<Findings> {
        let (seal, cosigned_by) = self.seal()?;
        let root = hex::encode(seal.root);
        if self.root.is_some_and(|wanted| !wanted.eq_ignore_ascii_case(&root)) {
            return Err(unverified(format!("the proof is that of another data set, with the root {root}")));
        }
        // A forged manifest is refused before it can name a file to read. The second pass checks the root again.
        let inventory = Inventory::read(self.export, &seal, self.customer_keys)?;
        let mut findings = Findings {
            seal: seal.clone(),
            problem_count: 0,
            problems: Vec::new(),
            cosigned_by,
            bytes: inventory.bytes,
        };
        let found =
            inventory.walk(self.directory, |problem, path| findings.add(problem, &path.to_string_lossy(), None))?;
        let (mut objects, mut done) = (Objects::open(self.export, &seal)?.peekable(), 0);
        while objects.peek().is_some() {
            let batch = objects.by_ref().take(BATCH_FILES).collect::<anyhow::Result<Vec<_>>>()?;
            let batch: Vec<_> = batch.into_iter().filter_map(|Placed { leaf, path }| Some((path?, leaf))).collect();
            for (path, key, problem) in self.check_files(&batch)? {
                findings.add(problem, path, (key != path).then_some(key));
            }
            done += batch.iter().map(|(_, leaf)| leaf.size()).sum::<u64>();
            progress.show("verifying", done, inventory.bytes, true);
        }
        if findings.problem_count == 0 && found != inventory.files() {
            return Err(unverified("several keys share one file, because the file system ignores case or accents"));
        }
        Ok(findings)
    }

    /// The seal that the receipt proves, and who cosigned its checkpoint.
    fn seal(&self) -> anyhow::Result<(Seal, Vec<String>)> {
        let receipt = receipt_in(&read_receipt(self.export)?).map_err(unverified)?;
        let (seal, verified) = Seal::verify(&receipt.into_plain(), self.policy).map_err(|error| match error {
            SealError::Receipt(VerifyError::Included(ProofCheckError::Checkpoint(CheckError::Quorum(_)))) => {
                unverified(format!(
                    "{error}; if the members have changed, use the trust file from the time of the export"
                ))
            }
            _ => unverified(error),
        })?;
        let cosigned = match verified.level {
            Level::Included { cosigned, .. } => cosigned,
            Level::Commit { .. } => Vec::new(),
        };
        Ok((seal, cosigned.into_iter().map(|(name, _)| name).collect()))
    }

    /// Checks files on several threads, and returns those that differ, sorted.
    fn check_files<'b>(&self, files: &'b [(String, Leaf)]) -> anyhow::Result<Vec<(&'b str, &'b str, Problem)>> {
        let next = AtomicUsize::new(0);
        let work = || -> anyhow::Result<Vec<(&'b str, &'b str, Problem)>> {
            let mut problems = Vec::new();
            while let Some((path, leaf)) = files.get(next.fetch_add(1, Ordering::Relaxed)) {
                let problem = check_file(&self.directory.join(path), leaf, self.customer_keys)?;
                problems.extend(problem.map(|problem| (path.as_str(), leaf.key.as_str(), problem)));
            }
            Ok(problems)
        };
        let threads = std::thread::available_parallelism().map_or(1, NonZero::get).min(THREADS_MAX);
        std::thread::scope(|scope| {
            let workers: Vec<_> = (0..threads).map(|_| scope.spawn(work)).collect();
            let mut problems = Vec::new();
            for worker in workers {
                problems.extend(worker.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))?);
            }
            problems.sort_unstable_by_key(|(path, ..)| *path);
            Ok(problems)
        })
    }
}

impl Findings {
    fn add(&mut self, problem: Problem, path: &str, key: Option<&str>) {
        self.problem_count += 1;
        if self.problems.len() < PROBLEMS_SHOWN_MAX {
            self.problems.push((problem, path.to_owned(), key.map(str::to_owned)));
        }
    }

    fn report(&self, directory: &str, console: Console) -> Report {
        let Seal { bucket, name, position, count: objects, root } = &self.seal;
        let (position, root) = (OrderKey::from_bytes(position), hex::encode(root));
        let time_ms = position.timestamp.unix_ms();
        let snapshot =
            format!("the snapshot {} of s3://{} at {}", escaped(name), escaped(bucket), when::format(time_ms));
        let problems: Vec<_> = self
            .problems
            .iter()
            .map(|(problem, path, key)| json!({ "problem": word(*problem), "path": path, "key": key }))
            .collect();
        let mut json = json!({
            "verified": self.problem_count == 0, "bucket": bucket, "snapshot": name, "position": position.to_hex(),
            "time_ms": time_ms, "objects": objects, "bytes": self.bytes, "root": root, "cosigned_by": self.cosigned_by,
            "problem_count": self.problem_count, "problems": problems,
        });
        if self.problem_count == 0 {
            let text = format!(
                "{} {directory} holds exactly the {} ({}) of {snapshot}.\nIts root is {root}, cosigned by {}.",
                console.style.good("Verified."),
                counted(*objects, "object", "objects"),
                bytes(self.bytes),
                escaped(&self.cosigned_by.join(", ")),
            );
            return Report::done(json, text);
        }
        let reason =
            format!("{directory} differs from {snapshot} in {}", counted(self.problem_count, "place", "places"));
        let mut text = format!("{} {reason}.\n", console.style.bad("Not verified:"));
        for (problem, path, key) in &self.problems {
            let key = key.as_deref().map(|key| format!(", for the key {}", escaped(key))).unwrap_or_default();
            text.push_str(&format!("  {:<9}  {}{key}\n", word(*problem), escaped(path)));
        }
        let hidden = self.problem_count - self.problems.len() as u64;
        if hidden > 0 {
            text.push_str(&format!("  and {} more\n", count(hidden)));
        }
        if self.problems.iter().any(|(problem, _, key)| *problem == Problem::Missing && key.is_some()) {
            text.push_str(
                "Other tools rename or skip keys that cannot be paths. Put each such object at the path shown.\n",
            );
        }
        json["reason"] = json!(reason);
        Report { exit: Exit::Unverified, json, text }
    }
}

fn read_receipt(export: &Path) -> anyhow::Result<Vec<u8>> {
    let path = proof_file(export, RECEIPT);
    let unreadable = || format!("{} cannot be read", path.display());
    if open_regular(&path).with_context(unreadable)?.is_none() {
        let advice = "`entangle snapshot export` writes the proof";
        return Err(unverified(format!("{} is missing; {advice}", path.display())));
    }
    read_within(&path, RECEIPT_FILE_LEN_MAX).with_context(unreadable)
}

fn word(problem: Problem) -> &'static str {
    match problem {
        Problem::Changed => "changed",
        Problem::Missing => "missing",
        Problem::Extra => "extra",
        Problem::Irregular => "irregular",
    }
}
