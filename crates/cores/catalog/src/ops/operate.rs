//! `*` The maintenance permit, revoked gateway tokens, QKD policies, strict mode and forgotten nodes.

use types::command::{Operate, QKD_RULES_MAX, QkdPolicy, QkdScope, REVOKED_TOKENS_MAX};
use types::groups::GroupState;
use types::state::Table;
use types::{Outcome, Refusal};

use super::cluster::forget_node;
use super::standing::ensure_root;
use crate::check::ensure;
use crate::context::{Run, Stop};
use crate::groups;
use crate::rows::{MaintenanceRow, QkdRow, RevokedTokenRow, StrictRow, key};

/// Repeating any of these commands changes nothing, so a client may retry after an unknown outcome.
pub(crate) fn operate(run: &mut Run<'_>, op: Operate) -> Result<Outcome, Stop> {
    let holder = run.draft.row::<MaintenanceRow>(&key::maintenance())?.map(|row| row.member);
    let order = run.order(0);
    match op {
        Operate::BeginMaintenance { member, departed } => match holder {
            Some(holder) if holder == member => {}
            Some(holder) if Some(holder) != departed => {
                return Err(Refusal::Invalid(format!("member {holder} is in maintenance")).into());
            }
            _ => run.draft.put_row(key::maintenance(), &MaintenanceRow { order, member }),
        },
        Operate::EndMaintenance(member) if holder == Some(member) => {
            run.draft.delete(Table::Catalog, key::maintenance());
        }
        Operate::EndMaintenance(_) => {}
        Operate::SetStrict(is_on) => {
            ensure_root(run)?;
            run.draft.put_row(key::STRICT, &StrictRow { is_on });
        }
        Operate::ForgetNode(replica) => forget_node(run, replica)?,
        Operate::SetQkdPolicy(scope, policy) => set_qkd_policy(run, scope, policy)?,
        Operate::RevokeGatewayToken(id) if run.draft.row::<RevokedTokenRow>(&key::revoked_token(id))?.is_some() => {}
        Operate::RevokeGatewayToken(id) => {
            if run.draft.count(&key::all_revoked_tokens(), REVOKED_TOKENS_MAX)? >= REVOKED_TOKENS_MAX {
                let limit =
                    format!("{REVOKED_TOKENS_MAX} tokens are revoked already; rotate the cluster's keys instead");
                return Err(Refusal::Invalid(limit).into());
            }
            run.draft.put_row(key::revoked_token(id), &RevokedTokenRow { order });
        }
    }
    Ok(Outcome::Done)
}

fn set_qkd_policy(run: &mut Run<'_>, scope: QkdScope, policy: Option<QkdPolicy>) -> Result<(), Stop> {
    if scope.is_some_and(|(low, high)| low >= high) {
        return Err(Refusal::Invalid("a link has two different ends".to_owned()).into());
    }
    if (scope, policy) == (None, Some(QkdPolicy::Require)) {
        let present = groups::groups(&run.draft)?.iter().filter(|row| row.state != GroupState::Removed).count();
        ensure(present <= 1, "links between groups have no QKD, so a cluster of several groups cannot require it")?;
    }
    let mut rules = run.draft.row::<QkdRow>(&key::qkd())?.map(|row| row.rules).unwrap_or_default();
    rules.retain(|(other, _)| *other != scope);
    rules.extend(policy.map(|policy| (scope, policy)));
    rules.sort_unstable();
    if rules.len() > QKD_RULES_MAX {
        return Err(Refusal::Invalid(format!("the limit of {QKD_RULES_MAX} QKD policies is reached")).into());
    }
    let order = run.order(0);
    run.draft.put_row(key::qkd(), &QkdRow { order, rules });
    Ok(())
}
