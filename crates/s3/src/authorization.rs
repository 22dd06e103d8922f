//! Authorizes S3 writes just before they are proposed. `access::Authorizer` explains why the local state is enough for that.

use access::{self, Action, Principal, Rules, reads_object_tags};
use s3s::{S3Result, s3_error};
use s3wire::{error, reads};
use types::OrderKey;
use types::attributes::CannedAcl;
use types::command::{DeleteItem, Judged, Source};

use crate::call::{Call, Publishes};
use crate::state::S3Api;

impl S3Api {
    /// Whether the source of a copy may be read, now and when the copy is executed.
    pub(crate) async fn authorize_source(&self, call: &mut Call, source: &Source) -> S3Result<()> {
        let action = if source.version.is_some() { Action::GetObjectVersion } else { Action::GetObject };
        let permission = call.context.permission()?.to(action, &source.bucket, &source.key).of_version(source.version);
        self.authorizer.authorize(&permission).await?;
        call.others.push(permission);
        Ok(())
    }

    /// By what a write is judged, or its refusal.
    pub(crate) async fn authorize_write(&self, call: &Call) -> S3Result<Vec<Judged>> {
        let permission = call.context.permission()?;
        let mut judged = self.authorizer.identities.versions(&permission.caller)?;
        for permission in
            [permission].into_iter().chain(&call.others).filter(|permission| !permission.actions.is_empty())
        {
            let by = self.authorizer.authorize(permission).await?;
            if permission.is_in_bucket() && !judged.contains(&by) {
                judged.push(by);
            }
        }
        if call.publishes != Publishes::Nothing
            && permission.is_in_bucket()
            && let Some(rules) = self.authorizer.rules(&permission.bucket)?
        {
            may_publish(&rules, call.publishes)?;
        }
        Ok(judged)
    }

    /// Which of several deletions are granted, and by what they are judged.
    pub(crate) async fn authorize_deletions(
        &self,
        call: &Call,
        bucket: &str,
        items: &[DeleteItem],
    ) -> S3Result<(Vec<Judged>, Vec<bool>)> {
        let permission = call.context.permission()?;
        let mut judged = self.authorizer.identities.versions(&permission.caller)?;
        let is_granted = |principal: &Principal, rules: Option<&Rules>, item: &DeleteItem| {
            let action = if item.version.is_some() { Action::DeleteObjectVersion } else { Action::DeleteObject };
            let mut permission = permission.to(action, bucket, &item.key).of_version(item.version);
            permission.actions.extend(item.bypass.then_some(Action::BypassGovernanceRetention));
            if item.condition.tells_content() {
                permission.add_reading();
            }
            self.authorizer.grants(&permission, principal, rules)
        };
        let evaluate = || -> S3Result<(OrderKey, Vec<bool>)> {
            let (principal, rules) =
                (self.authorizer.identities.principal(&permission.caller)?, self.authorizer.rules(bucket)?);
            let is_free = principal.is_administrator() && rules.as_ref().is_none_or(|rules| rules.policy.is_none());
            let granted = items.iter().map(|item| is_free || is_granted(&principal, rules.as_deref(), item)).collect();
            Ok((rules.map_or_else(OrderKey::default, |rules| rules.access), granted))
        };
        if reads_object_tags(
            &self.authorizer.identities.principal(&permission.caller)?,
            self.authorizer.rules(bucket)?.as_deref(),
        ) {
            self.node.read_caught_up(Some(bucket)).await.map_err(|error| error::write(&error))?;
        }
        let (mut access, mut granted) = evaluate()?;
        if access == OrderKey::default() || granted.contains(&false) {
            reads::catch_up(&self.node, bucket, "").await?;
            (access, granted) = evaluate()?;
        }
        judged.push(Judged { bucket: bucket.to_owned(), access });
        Ok((judged, granted))
    }
}

fn may_publish(rules: &Rules, publishes: Publishes) -> S3Result<()> {
    match publishes {
        Publishes::Acl(_) if !rules.has_acls() => {
            Err(s3_error!(AccessControlListNotSupported, "The bucket does not allow ACLs"))
        }
        Publishes::Acl(acl) if acl != CannedAcl::Private && rules.block.new_acls => {
            Err(s3_error!(AccessDenied, "Access Denied: the public access block of the bucket forbids public ACLs"))
        }
        Publishes::NoAcls if rules.acl != CannedAcl::Private => Err(s3_error!(
            InvalidBucketAclWithObjectOwnership,
            "Bucket cannot have ACLs set with ObjectOwnership's BucketOwnerEnforced setting"
        )),
        Publishes::Policy if rules.block.new_policies => {
            Err(s3_error!(AccessDenied, "Access Denied: the public access block of the bucket forbids public policies"))
        }
        _ => Ok(()),
    }
}
