//! `entangle receipt upgrade`: from the word of a few nodes to that of a majority, and of witnesses outside the cluster.

use anyhow::Context as _;
use ledger::policy::{Policy, WITNESSED, asking};
use ledger::receipt::{Proof, Receipt};
use ledger::{Entry, ReceiptFile, TlogProof};
use serde_json::json;

use super::receipt::{check, is_witnessed, read_bounded, receipt_in, write_file};
use super::trust::Trust;
use crate::cli::ReceiptUpgradeArgs;
use crate::console::{Console, Report};
use crate::exit::{Exit, Failure};
use crate::remote::Remote;
use crate::settings::Environment;

pub(super) async fn run(
    args: &ReceiptUpgradeArgs,
    console: Console,
    environment: &Environment,
) -> anyhow::Result<Report> {
    let name = args.file.display().to_string();
    if name == "-" {
        return Err(Failure::usage("the receipt is upgraded in place; name its file").into());
    }
    let bytes =
        read_bounded(&args.file).with_context(|| format!("{name} cannot be read; name the file of the receipt"))?;
    let unverified = |sentence: String| Failure::new(Exit::Unverified, sentence);
    let held = receipt_in(&bytes).map_err(|reason| unverified(format!("{name} is not a receipt: {reason}")))?;
    let trust = Trust::find(&args.policy, environment)?;
    let (_, policy) = trust.for_file(&bytes).map_err(|reason| unverified(format!("{name} is unchanged: {reason}")))?;
    let (bytes, entry) =
        entry_of(&held).ok_or_else(|| unverified(format!("{name} holds no entry, and cannot be upgraded")))?;

    let remote = Remote::open_public(&args.remote, environment).await?.for_group(entry.group.0)?;
    let fetched = fetch(&remote, &entry.order.to_hex(), asking(policy, WITNESSED).is_some()).await;
    let proof = fetched.map_err(|error| match &error {
        client::Error::Refused(refused) if refused.code == "NotInLedger" => unverified(format!(
            "the ledger of {} has no entry at {}; if {name} verifies, its signers have contradicted themselves: keep \
             it and that ledger as evidence",
            remote.client.endpoint(),
            entry.order.to_hex()
        )),
        _ => remote.failure(&error),
    })?;
    let proof = TlogProof::from_bytes(&proof)
        .map_err(|error| Failure::failed(format!("the node's response is not a proof: {error}; check the endpoint")))?;
    if proof.extra.as_deref() != Some(&bytes[..]) {
        return Err(unverified(format!(
            "the ledger has a different entry at {} than {name}; if both verify, a signer has contradicted itself: \
             keep both as evidence",
            entry.order.to_hex()
        ))
        .into());
    }

    let receipt = Receipt { proof: Proof::Included(proof), ..held };
    let shown = remote.client.policy().await.ok().and_then(|policy| Policy::from_bytes(&policy).ok());
    let text = ReceiptFile { receipt, untrusted_policy: shown }.to_text()?;
    let verified = check(text.as_bytes(), policy).map_err(|reason| {
        unverified(format!(
            "the node's proof does not verify ({reason}), and {name} is unchanged; fetch the trust file again if \
             members have changed"
        ))
    })?;
    let is_witnessed = is_witnessed(text.as_bytes(), &verified, policy);
    write_file(&args.file, text.as_bytes())?;
    let sentence = verified.sentence();
    let mut said = format!("{} {sentence}", console.style.good("Verified, and written back."));
    if !is_witnessed && asking(policy, WITNESSED).is_some() {
        said.push_str("\nToo few witnesses have cosigned it yet: try again later for a better one.");
    }
    let level = if is_witnessed { "witnessed" } else { "included" };
    Ok(Report::done(json!({ "file": name, "level": level, "sentence": sentence }), said))
}

/// The entry that a receipt speaks of.
fn entry_of(receipt: &Receipt) -> Option<([u8; Entry::LEN], Entry)> {
    let bytes: [u8; Entry::LEN] = match &receipt.proof {
        Proof::Commit(commit) => commit.entry,
        Proof::Included(proof) => proof.extra.as_deref()?.try_into().ok()?,
    };
    Some((bytes, Entry::from_bytes(&bytes).ok()?))
}

/// The best proof that the node can give now.
async fn fetch(remote: &Remote, order: &str, has_witnesses: bool) -> Result<bytes::Bytes, client::Error> {
    if has_witnesses {
        match remote.client.proof(order, true).await {
            // None is asked there, or too few have answered.
            Err(client::Error::Refused(refused)) if matches!(refused.status, 501 | 503) => {}
            proof => return proof,
        }
    }
    remote.client.proof(order, false).await
}
