//! `*` Sealing a snapshot. Each member scans it and attests to what it found; the ledger states what a majority agrees on.

use types::fact::Fact;
use types::history::{Attest, HistoryRefusal, seal_statement};
use types::state::Table;

use super::snapshot;
use crate::context::{Run, Stop};
use crate::rows::{Proof, Seal, key};

pub(super) fn start(run: &mut Run<'_>, bucket: &str, name: &str, salt: [u8; 32]) -> Result<(), Stop> {
    let mut row = snapshot::load(run, bucket, name)?;
    if row.seal.is_none() {
        row.seal = Some(Seal { id: run.order(0), salt, attestations: Vec::new(), proof: None });
        run.draft.put(Table::Catalog, key::history::sealing(bucket, name), bytes::Bytes::new());
        snapshot::store(run, bucket, name, &row);
    }
    Ok(())
}

pub(super) fn attest(run: &mut Run<'_>, bucket: &str, attest: &Attest, fact: &mut Fact) -> Result<(), Stop> {
    let mut row = snapshot::load(run, bucket, &attest.name)?;
    let seal = row.seal.as_mut().filter(|seal| seal.id == attest.seal).ok_or(HistoryRefusal::NoSuchSeal)?;
    if seal.proof.is_some() {
        return Ok(());
    }
    seal.attestations.retain(|(member, _)| *member != attest.member && attest.members.contains(member));
    seal.attestations.push((attest.member, attest.contents));
    let agreeing = seal.attestations.iter().filter(|(_, contents)| *contents == attest.contents).count();
    if agreeing > attest.members.len() / 2 {
        run.draft.delete(Table::Catalog, key::history::sealing(bucket, &attest.name));
        seal.proof = Some(Proof { order: fact.order, contents: attest.contents });
        fact.detail.configuration = Some(seal_statement(&attest.name, row.position, attest.contents));
    }
    snapshot::store(run, bucket, &attest.name, &row);
    Ok(())
}

pub(super) fn remove(run: &mut Run<'_>, bucket: &str, name: &str) -> Result<(), Stop> {
    let mut row = snapshot::load(run, bucket, name)?;
    row.seal.take().ok_or(HistoryRefusal::NoSuchSeal)?;
    run.draft.delete(Table::Catalog, key::history::sealing(bucket, name));
    snapshot::store(run, bucket, name, &row);
    Ok(())
}
