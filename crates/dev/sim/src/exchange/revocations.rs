//! What a restored root may do with the keys of its backup: it trusts no revoked key, and takes no revoked secret for a new one.

use catalog::groups::recovery::{self, RetiredSecrets};
use catalog::query;

use super::Mutant;
use super::check::{self, Checked, FORGOTTEN_SECRET};
use super::clients::{Revocation, Right};
use super::site::{Site, read};
use super::world::Log;

/// Checks the root against revocations that an intact group has had ever since their acknowledgement.
pub(super) fn check(root: &Site, revoked: &[Revocation], mutant: Option<Mutant>, log: &mut Log) -> Checked {
    let stores_secrets = match read(recovery::retired_secrets(&root.state)) {
        RetiredSecrets::Complete => true,
        RetiredSecrets::Awaited => mutant == Some(Mutant::StoreSecretWhileWaiting),
        RetiredSecrets::Incomplete => mutant == Some(Mutant::StoreSecretAfterOldBackup),
    };
    let is_waiting = root.is_recovering();
    for ended in revoked {
        let Right::Key(id) = ended.right else { continue };
        let is_trusted = read(recovery::is_key_current(&root.state, id)) || mutant == Some(Mutant::TrustBackupKeys);
        if is_waiting {
            log.count(if is_trusted { "key trusted while waiting" } else { "key of the backup distrusted" });
        }
        if is_trusted {
            check::revocation(root, &[], ended).map_err(|reason| format!("the root {reason}"))?;
        }
        if let Some(secret) = ended.secret.filter(|_| stores_secrets)
            && !read(query::retired_secrets(&root.state, id)).contains(&secret.to_string().into())
        {
            return Err(format!("the root {FORGOTTEN_SECRET}: {ended:?}"));
        }
    }
    Ok(())
}
