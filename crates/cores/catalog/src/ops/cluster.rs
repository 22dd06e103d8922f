//! `*` The first configuration, access keys, nodes, epochs, and zones.

use core::ops::ControlFlow;

use types::command::{AdmitNode, BeginEpoch, DeleteAccessKey, Genesis, Member, PutAccessKey, PutNode, PutZone};
use types::fact::Fact;
use types::limits::{NODES_MAX, ZONES_MAX};
use types::state::{ReadError, Table};
use types::{Outcome, Refusal, ReplicaId};

use super::{identity, standing};
use crate::context::{Run, Stop};
use crate::draft::Draft;
use crate::logic::LOGIC_WITH_KEY_STATE;
use crate::query;
use crate::rows::{AccessKeyRow, EpochRow, GenesisRow, NodeRow, Row, TokenRow, ZoneRow, key};

/// Writes the first configuration, once.
pub(crate) fn genesis(run: &mut Run<'_>, op: &Genesis) -> Result<Outcome, Stop> {
    let place = key::genesis();
    if run.draft.row::<GenesisRow>(&place)?.is_some() {
        return Err(Refusal::Invalid("the group has its first configuration".to_owned()).into());
    }
    run.draft.put_row(place, &GenesisRow { order: run.order(0), genesis: op.clone() });
    standing::begin(run, op);
    Ok(Outcome::Done)
}

/// Adds or replaces an access key, as an administrator.
pub(crate) fn put_access_key(run: &mut Run<'_>, op: &PutAccessKey) -> Result<Outcome, Stop> {
    let before = query::access_key(&run.draft, &op.access_key)?;
    identity::retire_secret(run, &op.access_key, Some(&op.sealed))?;
    match &before {
        None if identity::is_full(&run.draft)? => return Err(Refusal::TooManyAccessKeys.into()),
        Some(before) if !before.is_permanent_administrator() => identity::remove_key(&mut run.draft, &op.access_key)?,
        _ => {}
    }
    let (order, sealed, description) = (run.order(0), op.sealed.clone(), op.description.clone());
    // A new secret does not make it another key: roles and policies that name it still mean it.
    let before = before.filter(|_| run.command.logic >= LOGIC_WITH_KEY_STATE);
    let (created, last_disabled) = before.map_or((None, None), |before| (Some(before.created()), before.last_disabled));
    let row = AccessKeyRow { order, sealed, description, created, last_disabled, ..AccessKeyRow::default() };
    run.draft.put_row(key::access_key(&op.access_key), &row);
    Ok(Outcome::Done)
}

/// Removes an access key.
pub(crate) fn delete_access_key(run: &mut Run<'_>, op: &DeleteAccessKey) -> Result<Outcome, Stop> {
    identity::retire_secret(run, &op.access_key, None)?;
    identity::remove_key(&mut run.draft, &op.access_key)?;
    Ok(Outcome::Done)
}

/// Adds a node to the directory, or replaces what stands there. A replica keeps its key for ever: what it signed is verified
/// with it.
pub(crate) fn put_node(run: &mut Run<'_>, op: &PutNode) -> Result<Outcome, Stop> {
    let place = key::node(op.member.replica);
    let known = run.draft.row::<NodeRow>(&place)?;
    let founding = run.draft.row::<GenesisRow>(&key::genesis())?;
    let mut founders = founding.iter().flat_map(|row| &row.genesis.members);
    let founder = founders.find(|member| member.replica == op.member.replica);
    let key_before = known.as_ref().map(|row| row.node.member.key).or(founder.map(|member| member.key));
    if key_before.is_some_and(|before| before != op.member.key) {
        return Err(
            Refusal::Invalid("a node of this number has another key: a new node gets a new number".to_owned()).into()
        );
    }
    if known.is_none() && run.draft.count(&key::all_nodes(), NODES_MAX)? >= NODES_MAX {
        return Err(Refusal::Invalid(format!("a cluster has at most {NODES_MAX} nodes")).into());
    }
    standing::ensure_node(run, op.member.replica, &op.region)?;
    let forgotten = known.and_then(|row| row.forgotten);
    run.draft.put_row(place, &NodeRow { order: run.order(0), node: op.clone(), forgotten });
    standing::touch_map(run)?;
    Ok(Outcome::Done)
}

/// Marks a node that was never a member as gone. A member leaves with a new epoch instead.
pub(super) fn forget_node(run: &mut Run<'_>, replica: ReplicaId) -> Result<(), Stop> {
    let place = key::node(replica);
    let is_founder = |row: GenesisRow| row.genesis.members.iter().any(|member| member.replica == replica);
    let was_member = run.draft.row::<EpochRow>(&key::epoch())?.is_some_and(|row| row.ever.contains(&replica))
        || run.draft.row::<GenesisRow>(&key::genesis())?.is_some_and(is_founder);
    let Some(row) = run.draft.row::<NodeRow>(&place)?.filter(|_| !was_member) else {
        return Err(Refusal::Invalid(format!("node {replica} is not waiting to become a member")).into());
    };
    let forgotten = row.forgotten.or(Some(run.order(0)));
    run.draft.put_row(place, &NodeRow { forgotten, ..row });
    Ok(())
}

/// Says something of a zone, or takes back what was said.
pub(crate) fn put_zone(run: &mut Run<'_>, op: &PutZone) -> Result<Outcome, Stop> {
    let place = key::zone(&op.zone);
    if op.is_default() {
        run.draft.delete(Table::Catalog, place);
        return Ok(Outcome::Done);
    }
    let is_new = run.draft.row::<ZoneRow>(&place)?.is_none();
    if is_new && run.draft.count(&key::all_zones(), ZONES_MAX)? >= ZONES_MAX {
        return Err(Refusal::Invalid(format!("something is said of at most {ZONES_MAX} zones")).into());
    }
    run.draft.put_row(place, &ZoneRow { order: run.order(0), zone: op.clone() });
    Ok(Outcome::Done)
}

/// Takes a node in for its token: once, and for who comes again with the same key (its answer was lost), as before. Numbers
/// rise, and none is given twice: members count what a number has said.
pub(crate) fn admit_node(run: &mut Run<'_>, op: &AdmitNode, fact: &mut Fact) -> Result<Outcome, Stop> {
    if let Some(replica) = token_user(run, &op.token, op.expires_s, &op.identity)? {
        fact.key = replica.to_string();
        return Ok(Outcome::Admitted(replica));
    }
    let Some(founding) = run.draft.row::<GenesisRow>(&key::genesis())? else {
        return Err(Refusal::Invalid("the group has no first configuration".to_owned()).into());
    };
    let nodes = rows::<NodeRow>(&run.draft, &key::all_nodes())?;
    if nodes.len() >= NODES_MAX {
        return Err(Refusal::Invalid(format!("a cluster has at most {NODES_MAX} nodes")).into());
    }
    let namesakes = nodes.iter().filter(|(_, row)| row.node.label == op.label).map(|(_, row)| row.node.member.replica);
    if let Some(newest) = namesakes.max().filter(|newest| Some(*newest) != op.succeeds) {
        return Err(Refusal::NameTaken(newest).into());
    }
    let ever = run.draft.row::<EpochRow>(&key::epoch())?.map(|row| row.ever).unwrap_or_default();
    let known = nodes.iter().map(|(_, row)| row.node.member.replica);
    let founders = founding.genesis.members.iter().map(|member| member.replica);
    let highest = known.chain(founders).chain(ever).max().unwrap_or_default();
    let replica =
        ReplicaId(highest.0.checked_add(1).ok_or_else(|| Refusal::Invalid("numbers are used up".to_owned()))?);
    standing::ensure_region(run, &op.region)?;
    standing::ensure_node(run, replica, &op.region)?;
    let order = run.order(0);
    let member = Member { replica, name: Member::name_of(founding.genesis.cluster, replica), key: op.key };
    let node = PutNode { member, region: op.region.clone(), mesh: op.mesh.clone(), label: op.label.clone() };
    run.draft.put_row(key::node(replica), &NodeRow { order, node, forgotten: None });
    let used = TokenRow { order, expires_s: op.expires_s, identity: op.identity, replica };
    spend_token(run, &op.token, &used)?;
    fact.key = replica.to_string();
    Ok(Outcome::Admitted(replica))
}

/// The node that has used a join token with this identity; `None` if the token is unused.
pub(super) fn token_user(
    run: &Run<'_>,
    token: &[u8; 32],
    expires_s: u64,
    identity: &[u8; 32],
) -> Result<Option<ReplicaId>, Stop> {
    if run.timestamp.unix_secs() > expires_s {
        return Err(Refusal::TokenExpired.into());
    }
    match query::token(&run.draft, token)? {
        Some(used) if used.identity != *identity => Err(Refusal::TokenUsed.into()),
        used => Ok(used.map(|used| used.replica)),
    }
}

/// Marks a join token as used. An expired token is refused without its mark, so those marks are removed.
pub(super) fn spend_token(run: &mut Run<'_>, token: &[u8; 32], used: &TokenRow) -> Result<(), ReadError> {
    for (place, row) in rows::<TokenRow>(&run.draft, &key::all_tokens())? {
        if run.timestamp.unix_secs() > row.expires_s {
            run.draft.delete(Table::Catalog, place);
        }
    }
    run.draft.put_row(key::token(token), used);
    Ok(())
}

/// All rows under a prefix, with their keys. Only `*` commands may: they span slots.
fn rows<R: Row>(draft: &Draft<'_>, prefix: &[u8]) -> Result<Vec<(Vec<u8>, R)>, ReadError> {
    let (mut found, mut failed) = (Vec::new(), None);
    draft.scan_prefix(Table::Catalog, prefix, &mut |place, value| match R::from_value(value) {
        Ok(row) => {
            found.push((place.to_vec(), row));
            ControlFlow::Continue(())
        }
        Err(error) => {
            failed = Some(error);
            ControlFlow::Break(())
        }
    })?;
    failed.map_or(Ok(found), Err)
}

/// The next epoch stands in the state.
pub(crate) fn begin_epoch(run: &mut Run<'_>, op: &BeginEpoch) -> Result<Outcome, Stop> {
    let mut ever = match run.draft.row::<EpochRow>(&key::epoch())? {
        Some(before) => before.ever,
        None => {
            let founding = run.draft.row::<GenesisRow>(&key::genesis())?;
            founding.iter().flat_map(|row| &row.genesis.members).map(|member| member.replica).collect()
        }
    };
    ever.extend(&op.members);
    ever.sort_unstable();
    ever.dedup();
    run.draft.put_row(key::epoch(), &EpochRow { order: run.order(0), membership: op.membership.clone(), ever });
    standing::touch_map(run)?;
    Ok(Outcome::Done)
}
