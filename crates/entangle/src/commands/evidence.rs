//! `entangle ledger prove` and `entangle ledger evidence`, and what `entangle receipt verify` says of what they give.

use std::path::Path;

use ledger::evidence::{Acquittal, Convicted, Part};
use ledger::history::CHANGES_MAX;
use ledger::place::Place;
use ledger::policy::{WITNESSED, asking};
use ledger::receipt::Receipt;
use ledger::{Evidence, Handover, HistoryFile, PlaceFile, Policy, ReceiptFile, origin, side};
use serde_json::{Value, json};
use types::{GroupId, OrderKey};

use super::receipt::{read_bounded, write_file};
use super::trust::Trust;
use crate::bucket_path::bucket_and_key;
use crate::cli::{LedgerEvidenceArgs, LedgerProveArgs};
use crate::console::{Console, Report, escaped};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run_prove(args: &LedgerProveArgs, environment: &Environment) -> anyhow::Result<Report> {
    if let Some(order) = args.from.as_ref().filter(|order| OrderKey::from_hex(order).is_none()) {
        return Err(Failure::usage(format!("{order:?} is not an order key, which has 56 hex digits")).into());
    }
    let remote = Remote::open_public(&args.remote, environment).await?;
    let text = if OrderKey::from_hex(&args.what).is_some() {
        let place = remote.client.place(&args.what).await.map_err(|error| remote.failure(&error))?;
        let place = PlaceFile::from_bytes(&place).map_err(|error| {
            Failure::failed(format!("the node's response is not a proof: {error}; check the endpoint"))
        })?;
        place.to_text()
    } else {
        history(&remote, bucket_and_key(&args.what)?, args.from.clone()).await?.to_text()?
    };
    let Some(path) = &args.out else {
        return Ok(Report::done(json!({ "what": args.what, "proof": text }), text));
    };
    write_file(path, text.as_bytes())?;
    let path = path.display().to_string();
    let sentence = format!(
        "The proof for {} is in {path}; check it with: entangle receipt verify {}",
        escaped(&args.what),
        super::serve::quoted(&path)
    );
    Ok(Report::done(json!({ "what": args.what, "file": path }), sentence))
}

/// Goes from change to change, each of which names the one before it.
async fn history(remote: &Remote, (bucket, key): (&str, &str), from: Option<String>) -> anyhow::Result<HistoryFile> {
    let mut receipts: Vec<Receipt> = Vec::new();
    let mut next = from;
    while receipts.len() < CHANGES_MAX {
        let answer = match &next {
            Some(order) => remote.client.receipt_at(bucket, key, order).await,
            None => remote.client.receipt(bucket, key, None).await,
        };
        let file = ReceiptFile::from_bytes(&answer.map_err(|error| remote.failure(&error))?).map_err(|error| {
            Failure::failed(format!("the node's response is not a receipt: {error}; check the endpoint"))
        })?;
        let before = file.receipt.side.as_ref().map(side::open).transpose()?;
        let before = before.and_then(|opened| opened.predecessor).flatten();
        receipts.push(file.receipt);
        match before {
            Some(order) => next = Some(order.to_hex()),
            None => break,
        }
    }
    Ok(HistoryFile { receipts })
}

/// What a file shows, in words and for programs, or why it does not.
type Shown = Result<(String, Value), String>;

/// What a place file, a handover or evidence shows; `None`: it is none of them.
pub(super) fn shown(bytes: &[u8], policy: &Policy) -> Option<Shown> {
    if PlaceFile::is_one(bytes) {
        Some(place(bytes, policy))
    } else if Handover::is_one(bytes) {
        Some(hands_over(bytes, policy))
    } else {
        Evidence::is_one(bytes).then(|| convicts(bytes, policy))
    }
}

/// The end of `entangle receipt verify FILE --policy POLICY`.
pub(super) fn report(shown: Shown, (file, policy): (&Path, &Path), console: Console) -> Report {
    let (exit, text, mut json) = match shown {
        Ok((text, json)) => (Exit::Done, format!("{} {text}", console.style.good("Verified.")), json),
        Err(reason) => {
            let text = format!("{} {reason}.", console.style.bad("Not verified:"));
            (Exit::Unverified, text, json!({ "verified": false, "reason": reason }))
        }
    };
    json["file"] = json!(file.display().to_string());
    json["policy"] = json!(policy.display().to_string());
    Report { exit, json, text }
}

fn place(bytes: &[u8], policy: &Policy) -> Shown {
    let file = PlaceFile::from_bytes(bytes).map_err(|error| error.to_string())?;
    let place = file.verify(policy).map_err(|error| error.to_string())?;
    let (sentence, order) = (place.sentence(), file.order.to_hex());
    let is_taken = matches!(place, Place::Taken(_));
    let json =
        json!({ "verified": true, "level": "place", "order": order, "is_taken": is_taken, "sentence": sentence });
    Ok((sentence, json))
}

/// What a history shows. Each receipt is checked with the policy of its own group, because the object may have moved.
pub(super) fn changes(bytes: &[u8], trust: &Trust, witnessed: bool) -> Shown {
    let file = HistoryFile::from_bytes(bytes).map_err(|error| error.to_string())?;
    let cluster_of = |policy: &Policy| origin::of_policy(policy).find_map(|log| origin::of_sibling(log, GroupId::ROOT));
    let mut policies: Vec<Policy> = Vec::new();
    for (receipt, number) in file.receipts.iter().zip(1_usize..) {
        let alone = HistoryFile { receipts: vec![receipt.clone()] }.to_text().map_err(|error| error.to_string())?;
        let (path, policy) =
            trust.for_file(alone.as_bytes()).map_err(|reason| format!("receipt {number}: {reason}"))?;
        if policies.first().is_some_and(|first| cluster_of(first) != cluster_of(policy)) {
            return Err(format!("receipt {number} is of another cluster"));
        }
        let asked = if witnessed { asking(policy, WITNESSED) } else { Some(policy.clone()) };
        policies.push(asked.ok_or_else(|| format!("receipt {number}: {} names no witnesses", path.display()))?);
    }
    let history = file.verify_each(|index| &policies[index]).map_err(|error| error.to_string())?;
    let orders: Vec<String> = history.changes.iter().map(|change| change.entry.order.to_hex()).collect();
    let lines = history.lines();
    let json = json!({
        "verified": true, "level": "history", "orders": orders, "before": history.before.map(OrderKey::to_hex), "sentences": lines,
    });
    let limits = "The order of these changes is proved; that the first is the newest is only the node's claim.";
    Ok((format!("{}\n{limits}", lines.join("\n")), json))
}

fn hands_over(bytes: &[u8], policy: &Policy) -> Shown {
    let followed = Handover::from_bytes(bytes).and_then(|handover| handover.follow(policy));
    let (epoch, next) = followed.map_err(|error| error.to_string())?;
    let json = json!({ "verified": true, "level": "handover", "epoch": epoch.0, "next_policy": next.to_string() });
    Ok((format!("The members have handed over to those of epoch {epoch}, whose trust file is:\n{next}"), json))
}

fn convicts(bytes: &[u8], policy: &Policy) -> Shown {
    let evidence = Evidence::from_bytes(bytes).map_err(|error| error.to_string())?;
    let convicted = evidence.judge(policy).map_err(|error| error.to_string())?;
    let mut json = named(&convicted);
    json["verified"] = json!(true);
    json["level"] = json!("evidence");
    json["sentence"] = json!(told(&convicted));
    Ok((told(&convicted), json))
}

/// Puts together all that was signed in some files, and keeps what convicts somebody.
pub(super) fn run_evidence(
    args: &LedgerEvidenceArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let trust = Trust::find(&args.policy, environment)?;
    let (mut parts, mut chosen) = (Vec::new(), None);
    for path in &args.files {
        let name = path.display();
        let bytes = read_bounded(path).map_err(|error| {
            Failure::failed(format!("{name} cannot be read: {error}; name files that hold signed statements"))
        })?;
        let found = Part::all_of(&bytes).map_err(|error| Failure::failed(format!("{name}: {error}; leave it out")))?;
        let (_, policy) = trust.for_file(&bytes).map_err(|reason| Failure::failed(format!("{name}: {reason}")))?;
        if *chosen.get_or_insert(policy) != policy {
            let sentence = format!("{name} belongs to another group's ledger than the files before it; leave it out");
            return Err(Failure::failed(sentence).into());
        }
        let alone = Evidence { parts: found };
        if let Err(Acquittal::Part(_, reason)) = alone.judge(policy) {
            return Err(Failure::failed(format!("{name} is not valid: {reason}; leave it out")).into());
        }
        parts.extend(alone.parts);
    }
    let policy = chosen.ok_or_else(|| Failure::usage("name at least one file"))?;
    let evidence = match (Evidence { parts }).reduced(policy) {
        Ok(evidence) => evidence,
        Err(reason) => {
            let text = format!("{} {reason}.", console.style.bad("No node is proved faulty:"));
            let json = json!({ "convicted": [], "reason": reason.to_string() });
            return Ok(Report { exit: Exit::Unverified, json, text });
        }
    };
    let (convicted, text) = (evidence.judge(policy)?, evidence.to_text());
    let mut json = named(&convicted);
    let Some(path) = &args.out else {
        json["evidence"] = json!(text);
        return Ok(Report::done(json, text));
    };
    write_file(path, text.as_bytes())?;
    let path = path.display().to_string();
    let told = format!(
        "{}\nAnybody can check that with: entangle receipt verify {}",
        told(&convicted),
        super::serve::quoted(&path)
    );
    json["file"] = json!(path);
    Ok(Report::done(json, told))
}

fn told(convicted: &[Convicted]) -> String {
    let lines: Vec<String> = convicted.iter().map(|one| format!("{one}.")).collect();
    lines.join("\n")
}

fn named(convicted: &[Convicted]) -> Value {
    let named = |one: &Convicted| json!({ "witness": one.witness, "name": one.name, "reason": one.to_string() });
    json!({ "convicted": convicted.iter().map(named).collect::<Vec<Value>>() })
}
