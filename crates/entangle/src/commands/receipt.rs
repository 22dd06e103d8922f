//! `entangle receipt get` and `verify`

use std::io::Read as _;
use std::path::Path;

use anyhow::Context as _;
use ledger::history::HISTORY_LEN_MAX;
use ledger::policy::{CheckError, WITNESSED, asking, epoch_of};
use ledger::proof::ProofCheckError;
use ledger::receipt::{Level, Printable, Receipt, Verified, VerifyError};
use ledger::{Handover, HistoryFile, Policy, ReceiptFile};
use serde_json::{Value, json};
use types::fact::{FactKind, FactOutcome};

use super::evidence;
use super::trust::Trust;
use crate::bucket_path::bucket_and_key;
use crate::cli::{ReceiptGetArgs, ReceiptVerifyArgs};
use crate::console::{Console, Report, counted, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;
use crate::when;

pub(super) async fn run_get(args: &ReceiptGetArgs, environment: &Environment) -> anyhow::Result<Report> {
    let (bucket, key) = bucket_and_key(&args.object)?;
    let remote = Remote::open(&args.remote, environment)?;
    let answer = remote.client.receipt(bucket, key, args.version_id.as_deref()).await;
    let receipt = answer.map_err(|error| remote.failure(&error))?;
    // Whatever answers there: what is written to a file named receipt must be one.
    ReceiptFile::from_bytes(&receipt).map_err(|error| {
        Failure::failed(format!("the node's response is not a receipt: {error}; check the endpoint"))
    })?;
    let text = String::from_utf8_lossy(&receipt).into_owned();
    let Some(path) = &args.out else {
        return Ok(Report::done(json!({ "object": args.object, "receipt": text }), text));
    };
    write_file(path, text.as_bytes())?;
    let path = path.display().to_string();
    let sentence = format!(
        "The receipt of {} is in {path}; check it with: entangle receipt verify {}",
        escaped(&args.object),
        super::serve::quoted(&path)
    );
    Ok(Report::done(json!({ "object": args.object, "file": path }), sentence))
}

/// Writes a file whole or not at all, so that a full disk leaves no half receipt.
pub(super) fn write_file(path: &Path, bytes: &[u8]) -> anyhow::Result<()> {
    let mut name = path.file_name().with_context(|| format!("{} names no file", path.display()))?.to_os_string();
    name.push(".partial");
    let partial = path.with_file_name(name);
    let advice = || format!("{} cannot be written; check the directory and the space on its disk", path.display());
    files::replace(path, &partial, bytes, files::Readers::Any).with_context(advice)
}

pub(super) fn run_verify(
    args: &ReceiptVerifyArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let name = args.file.display();
    let bytes = read_bounded(&args.file).with_context(|| {
        format!("{name} cannot be read; name the file that holds the receipt, or - for standard input")
    })?;
    let trust = Trust::find(&args.policy, environment)?;
    let (path, policy) = match trust.for_file(&bytes) {
        Ok(found) => found,
        Err(reason) => return Ok(evidence::report(Err(reason), (&args.file, &trust.path), console)),
    };
    let strict = asking(policy, WITNESSED);
    if args.witnessed && strict.is_none() {
        return Err(Failure::usage(format!(
            "{} names no witnesses; fetch a trust file that does, or leave --witnessed out",
            path.display()
        ))
        .into());
    }
    if args.witnessed && Handover::is_one(&bytes) {
        return Err(Failure::usage("witnesses do not cosign handovers; leave --witnessed out").into());
    }
    if HistoryFile::is_one(&bytes) {
        return Ok(evidence::report(evidence::changes(&bytes, &trust, args.witnessed), (&args.file, path), console));
    }
    let must_be_witnessed = args.witnessed || strict.as_ref() == Some(policy);
    let asked = strict.filter(|_| args.witnessed);
    if let Some(shown) = evidence::shown(&bytes, asked.as_ref().unwrap_or(policy)) {
        return Ok(evidence::report(shown, (&args.file, path), console));
    }
    let checked = receipt_in(&bytes).and_then(|receipt| receipt.verify(policy).map_err(|error| with_advice(&error)));
    let checked = checked.and_then(|verified| {
        let is_witnessed = is_witnessed(&bytes, &verified, policy);
        let lack = match &verified.level {
            _ if must_be_witnessed && !is_witnessed => "too few of the witnesses have cosigned it".to_owned(),
            Level::Commit { has_quorum: false, vouched_by, .. } => {
                format!("fewer than the quorum of the trust file attest it ({})", vouched_by.join(", "))
            }
            _ => return Ok((is_witnessed, verified)),
        };
        Err(format!("it is valid, but {lack}; `entangle receipt upgrade` fetches a better proof"))
    });
    let (exit, text, result) = match checked {
        Ok((is_witnessed, verified)) => {
            let sentence = verified.sentence();
            let mut result = describe(&verified, &sentence);
            if is_witnessed {
                result["level"] = json!("witnessed");
            }
            let text = match summary(&verified, policy, is_witnessed).filter(|_| !args.verbose) {
                Some(summary) => format!("{} {summary}.", console.style.good("Verified:")),
                None => format!("{} {sentence}", console.style.good("Verified.")),
            };
            (Exit::Done, text, result)
        }
        Err(reason) => {
            let text = format!("{} {reason}.", console.style.bad("Not verified:"));
            (Exit::Unverified, text, json!({ "verified": false, "reason": reason }))
        }
    };
    let mut document = json!({ "file": name.to_string(), "policy": path.display().to_string() });
    if let (Value::Object(into), Value::Object(from)) = (&mut document, result) {
        into.extend(from);
    }
    Ok(Report { exit, json: document, text })
}

/// The short form, only for an ordinary write that is in the ledger. Every other receipt needs the qualifications of
/// [`Verified::sentence`]: a refusal, an import, or an outcome that only one node states.
fn summary(verified: &Verified, policy: &Policy, is_witnessed: bool) -> Option<String> {
    let Level::Included { cosigned, .. } = &verified.level else { return None };
    let (entry, detail, (bucket, key)) =
        (&verified.entry, &verified.readable.as_ref()?.detail, verified.name.as_ref()?);
    let is_write = matches!(entry.kind, FactKind::Put | FactKind::Copy | FactKind::Complete);
    if !is_write || !matches!(entry.outcome, FactOutcome::Applied) || detail.import.is_some() {
        return None;
    }
    let members = member_keys(policy)?;
    let signed = members.iter().filter(|member| cosigned.iter().any(|(name, _)| name == *member)).count();
    Some(format!(
        "s3://{}/{}, {}, written at {}, signed by {signed} of {}{}",
        Printable(bucket),
        Printable(key),
        counted(detail.len?, "byte", "bytes"),
        when::format(entry.order.timestamp.unix_ms()),
        counted(members.len() as u64, "member", "members"),
        if is_witnessed { " and by enough witnesses" } else { "" },
    ))
}

/// The key names of the members of a policy's epoch. The policy also lists former members, which do not count.
fn member_keys(policy: &Policy) -> Option<Vec<&str>> {
    let (text, head) = (policy.to_string(), format!("group {} ", epoch_of(policy)?.1));
    // The first word is the quorum.
    let names = text.lines().find_map(|line| line.strip_prefix(head.as_str()))?.split(' ').skip(1);
    names.map(|name| Some(policy.witnesses().iter().find(|witness| witness.name == name)?.key.name())).collect()
}

/// Why a receipt does not verify. A policy of another epoch looks like a missing quorum.
fn with_advice(error: &VerifyError) -> String {
    match error {
        VerifyError::Included(ProofCheckError::Checkpoint(CheckError::Quorum(_))) => format!(
            "{error}; if the members have changed, use the trust file from the time of the receipt, or run `entangle \
             receipt upgrade` with the current one"
        ),
        _ => error.to_string(),
    }
}

/// Whether enough of the witnesses that the policy names have cosigned, too.
pub(super) fn is_witnessed(bytes: &[u8], verified: &Verified, policy: &Policy) -> bool {
    let strict = asking(policy, WITNESSED);
    matches!(verified.level, Level::Included { .. }) && strict.is_some_and(|strict| check(bytes, &strict).is_ok())
}

/// The whole offline check; the reason if it fails.
pub(super) fn check(bytes: &[u8], policy: &Policy) -> Result<Verified, String> {
    receipt_in(bytes)?.verify(policy).map_err(|error| error.to_string())
}

/// The receipt in a receipt file, or in the value of a header as it came.
pub(super) fn receipt_in(bytes: &[u8]) -> Result<Receipt, String> {
    ledger::receipt::receipt_in(bytes).map_err(|error| error.to_string())
}

/// A file that somebody gave, or standard input; no more of it than what is proved can take.
pub(super) fn read_bounded(path: &Path) -> std::io::Result<Vec<u8>> {
    read_within(path, HISTORY_LEN_MAX)
}

/// The same for a file that had at most `issued_len_max` bytes when it was issued.
pub(super) fn read_within(path: &Path, issued_len_max: usize) -> std::io::Result<Vec<u8>> {
    // UTF-16 and CR LF make a file more than twice as long.
    let limit = 3 * issued_len_max as u64;
    let mut bytes = Vec::new();
    if path.as_os_str() == "-" {
        std::io::stdin().take(limit + 1).read_to_end(&mut bytes)?;
    } else {
        std::fs::File::open(path)?.take(limit + 1).read_to_end(&mut bytes)?;
    }
    // Proofs are almost all ASCII. Decoding can turn each other byte into three, and holds two copies of the result.
    if bytes.len() as u64 > limit || bytes.iter().map(|byte| if byte.is_ascii() { 1 } else { 3 }).sum::<u64>() > limit {
        let message = format!("it has more than {} KiB of text", issued_len_max >> 10);
        return Err(std::io::Error::new(std::io::ErrorKind::InvalidData, message));
    }
    let text = files::decode(&bytes);
    drop(bytes);
    Ok(as_issued(&text))
}

/// Undoes what saving does to a receipt, proof or policy: spaces at the ends of lines, blank lines around the text, a
/// missing last newline, and the dash of a signature line in a Windows code page. Signatures cover the result.
pub(super) fn as_issued(text: &str) -> Vec<u8> {
    let mut issued = String::with_capacity(text.len() + 1);
    for line in text.trim().lines().map(str::trim_end) {
        match ["ΓÇö ", "ÔÇö ", "â€” ", "\u{fffd} "].iter().find_map(|dash| line.strip_prefix(dash)) {
            Some(signature) => issued.extend(["— ", signature, "\n"]),
            None => issued.extend([line, "\n"]),
        }
    }
    issued.into_bytes()
}

fn describe(verified: &Verified, sentence: &str) -> Value {
    let mut json = json!({
        "verified": true,
        "sentence": sentence,
        "order": verified.entry.order.to_hex(),
        "group": verified.entry.group.0,
        "committed_ms": verified.entry.order.timestamp.unix_ms(),
        "kind": format!("{:?}", verified.entry.kind),
        "outcome": format!("{:?}", verified.entry.outcome),
    });
    if let Some((bucket, key)) = &verified.name {
        json["bucket"] = json!(bucket);
        json["key"] = json!(key);
    }
    match &verified.level {
        Level::Commit { vouched_by, stated_by, has_quorum, .. } => {
            json["level"] = json!("committed");
            json["has_quorum"] = json!(has_quorum);
            json["vouched_by"] = json!(vouched_by);
            json["stated_by"] = json!(stated_by);
        }
        Level::Included { origin, index, size, cosigned } => {
            let names: Vec<&str> = cosigned.iter().map(|(name, _)| name.as_str()).collect();
            json["level"] = json!("included");
            json["origin"] = json!(origin);
            json["index"] = json!(index);
            json["size"] = json!(size);
            json["cosigned_by"] = json!(names);
        }
    }
    json
}
