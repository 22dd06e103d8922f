//! `*` The maintenance permit, and revoked gateway tokens.

use types::command::{Operate, REVOKED_TOKENS_MAX};
use types::state::Table;
use types::{Outcome, Refusal};

use super::cluster::count;
use crate::execute::{Run, Stop};
use crate::rows::{MaintenanceRow, RevokedTokenRow, key};

/// Repeating any of these commands changes nothing, so a client may retry after an unknown outcome.
pub(super) fn operate(run: &mut Run<'_>, op: Operate) -> Result<Outcome, Stop> {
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
        Operate::RevokeGatewayToken(id) if run.draft.row::<RevokedTokenRow>(&key::revoked_token(id))?.is_some() => {}
        Operate::RevokeGatewayToken(id) => {
            if count(&run.draft, &key::all_revoked_tokens(), REVOKED_TOKENS_MAX)? >= REVOKED_TOKENS_MAX {
                let limit =
                    format!("{REVOKED_TOKENS_MAX} tokens are revoked already; rotate the cluster's keys instead");
                return Err(Refusal::Invalid(limit).into());
            }
            run.draft.put_row(key::revoked_token(id), &RevokedTokenRow { order });
        }
    }
    Ok(Outcome::Done)
}
