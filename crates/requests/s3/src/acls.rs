//! Access control lists: canned ACLs, and grants that equal one.

use access::{ConditionValues, RequestContext, reads};
use http::HeaderMap;
use s3s::dto::{
    AccessControlPolicy, GetBucketAclInput, GetBucketAclOutput, GetObjectAclInput, GetObjectAclOutput, Grant, Grantee,
    Permission, PutBucketAclInput, PutBucketAclOutput, PutObjectAclInput, PutObjectAclOutput, Type,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::outcome::version_selector;
use s3wire::request::{ALL_USERS, Query, find};
use types::Op;
use types::attributes::{BucketChange, CannedAcl, ChangeObject, ConfigureBucket, ObjectChange};

use crate::call::{Call, Publishes};
use crate::state::S3Api;

/// Everyone with an access key.
const AUTHENTICATED_USERS: &str = "http://acs.amazonaws.com/groups/global/AuthenticatedUsers";

impl S3Api {
    /// Removes the ACL of a new bucket or object before authorization, if it has no effect for this caller. See
    /// [`access::Principal::voids_public_acls`].
    pub fn drop_void_acl(&self, headers: &mut HeaderMap, query: &Query, context: &RequestContext) -> S3Result<()> {
        if find(headers, "x-amz-acl").is_some_and(|acl| acl != "private" && acl != "bucket-owner-full-control")
            && query.get("acl").is_none()
            && self.authorizer.identities.principal(&context.caller)?.voids_public_acls()
        {
            headers.remove("x-amz-acl");
        }
        Ok(())
    }

    pub(crate) async fn get_bucket_acl(
        &self,
        request: S3Request<GetBucketAclInput>,
    ) -> S3Result<S3Response<GetBucketAclOutput>> {
        let row = reads::read_bucket(&self.node, &request.input.bucket).await?;
        Ok(S3Response::new(GetBucketAclOutput { grants: Some(self.grants(row.acl)), owner: Some(self.owner()) }))
    }

    pub(crate) async fn put_bucket_acl(
        &self,
        mut request: S3Request<PutBucketAclInput>,
    ) -> S3Result<S3Response<PutBucketAclOutput>> {
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let acl = self.requested_acl(&mut call, input.access_control_policy.as_ref())?;
        let op = Op::ConfigureBucket(ConfigureBucket { bucket: input.bucket, change: BucketChange::Acl(acl) });
        let (_, headers) = self.write(&call, op).await?;
        Ok(S3Response::with_headers(PutBucketAclOutput {}, headers))
    }

    pub(crate) async fn get_object_acl(
        &self,
        request: S3Request<GetObjectAclInput>,
    ) -> S3Result<S3Response<GetObjectAclOutput>> {
        let (context, input) = (RequestContext::of(&request)?, request.input);
        let object = self.find_addressed(&context, &input.key, input.version_id.as_deref(), node::Detail::Row).await?;
        let grants = Some(self.grants(object.row.attributes.acl));
        Ok(S3Response::new(GetObjectAclOutput { grants, owner: Some(self.owner()), ..GetObjectAclOutput::default() }))
    }

    pub(crate) async fn put_object_acl(
        &self,
        mut request: S3Request<PutObjectAclInput>,
    ) -> S3Result<S3Response<PutObjectAclOutput>> {
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let acl = self.requested_acl(&mut call, input.access_control_policy.as_ref())?;
        let op = Op::ChangeObject(ChangeObject {
            bucket: input.bucket,
            key: input.key,
            version: version_selector(input.version_id.as_deref())?,
            change: ObjectChange::Acl(self.object_acl(acl)),
        });
        let (_, headers) = self.write(&call, op).await?;
        Ok(S3Response::with_headers(PutObjectAclOutput::default(), headers))
    }

    /// An ACL as an object stores it. Before cluster version 5, objects keep `public-read-write` as `public-read`, which grants the same.
    pub(crate) fn object_acl(&self, acl: CannedAcl) -> CannedAcl {
        if acl == CannedAcl::PublicReadWrite && self.expect_extended().is_ok() {
            CannedAcl::ObjectPublicReadWrite
        } else {
            acl
        }
    }

    /// The requested ACL, from the header or from the grants in the body.
    fn requested_acl(&self, call: &mut Call, grants: Option<&AccessControlPolicy>) -> S3Result<CannedAcl> {
        let acl = match (call.acl.take(), grants) {
            (Some(acl), None) => acl,
            (None, Some(grants)) => self.canned_by_grants(grants)?,
            (Some(_), Some(_)) => {
                return Err(s3_error!(
                    UnexpectedContent,
                    "Specify an ACL in the header x-amz-acl or in the body, not in both"
                ));
            }
            (None, None) => {
                return Err(s3_error!(MissingSecurityHeader, "Your request was missing a required header: x-amz-acl"));
            }
        };
        call.publishes = Publishes::Acl(acl);
        Ok(acl)
    }

    /// Gives conditions the values of the headers that say the same as an ACL document. Otherwise a policy that forbids public ACLs
    /// would not bind a client that sends them in the body.
    pub(crate) fn describe_acl(&self, document: &AccessControlPolicy, values: &mut ConditionValues) {
        let Ok(acl) = self.canned_by_grants(document) else { return };
        let (name, readers, writers) = match acl {
            CannedAcl::Private => ("private", None, None),
            CannedAcl::AuthenticatedRead => ("authenticated-read", Some(AUTHENTICATED_USERS), None),
            CannedAcl::PublicRead => ("public-read", Some(ALL_USERS), None),
            CannedAcl::PublicReadWrite | CannedAcl::ObjectPublicReadWrite => {
                ("public-read-write", Some(ALL_USERS), Some(ALL_USERS))
            }
        };
        values.set_constant("x-amz-acl", Some(name));
        values.set("x-amz-grant-read", readers.map(|uri| format!("uri=\"{uri}\"")));
        values.set("x-amz-grant-write", writers.map(|uri| format!("uri=\"{uri}\"")));
    }

    /// The grants that GetBucketAcl and GetObjectAcl return for an ACL.
    fn grants(&self, acl: CannedAcl) -> Vec<Grant> {
        let owner = self.owner();
        let owner = Grantee {
            display_name: owner.display_name,
            email_address: None,
            id: owner.id,
            type_: Type::from_static(Type::CANONICAL_USER),
            uri: None,
        };
        let group = |uri: &str| Grantee {
            display_name: None,
            email_address: None,
            id: None,
            type_: Type::from_static(Type::GROUP),
            uri: Some(uri.to_owned()),
        };
        let grant = |grantee, permission| Grant {
            grantee: Some(grantee),
            permission: Some(Permission::from_static(permission)),
        };
        let groups: &[(&str, &'static str)] = match acl {
            CannedAcl::Private => &[],
            CannedAcl::AuthenticatedRead => &[(AUTHENTICATED_USERS, Permission::READ)],
            CannedAcl::PublicRead => &[(ALL_USERS, Permission::READ)],
            CannedAcl::PublicReadWrite | CannedAcl::ObjectPublicReadWrite => {
                &[(ALL_USERS, Permission::READ), (ALL_USERS, Permission::WRITE)]
            }
        };
        let groups = groups.iter().map(|&(uri, permission)| grant(group(uri), permission));
        groups.chain([grant(owner, Permission::FULL_CONTROL)]).collect()
    }

    /// The canned ACL that equals the grants in `policy`.
    fn canned_by_grants(&self, policy: &AccessControlPolicy) -> S3Result<CannedAcl> {
        let unsupported = || {
            s3_error!(
                NotImplemented,
                "Only grants that equal a canned ACL are implemented: FULL_CONTROL for the owner, and READ, or READ and WRITE, for the group AllUsers, or READ for the group AuthenticatedUsers"
            )
        };
        let owner = self.owner().id;
        if policy.owner.as_ref().is_some_and(|named| named.id.is_some() && named.id != owner) {
            return Err(s3_error!(AccessDenied, "The owner cannot be changed"));
        }
        let (mut owned, mut read, mut write, mut authenticated) = (false, false, false, false);
        for grant in policy.grants.iter().flatten() {
            let grantee = grant.grantee.as_ref().ok_or_else(|| s3_error!(MalformedACLError))?;
            let permission = grant.permission.as_ref().map(Permission::as_str);
            match (grantee.type_.as_str(), permission) {
                (Type::CANONICAL_USER, Some(Permission::FULL_CONTROL)) if grantee.id == owner => owned = true,
                (Type::GROUP, Some(Permission::READ)) if grantee.uri.as_deref() == Some(ALL_USERS) => read = true,
                (Type::GROUP, Some(Permission::WRITE)) if grantee.uri.as_deref() == Some(ALL_USERS) => write = true,
                (Type::GROUP, Some(Permission::READ)) if grantee.uri.as_deref() == Some(AUTHENTICATED_USERS) => {
                    authenticated = true;
                }
                // A lesser grant beside the owner's full control adds nothing.
                (Type::CANONICAL_USER, Some(_)) if grantee.id == owner => {}
                (Type::CANONICAL_USER, _) => {
                    return Err(s3_error!(InvalidArgument, "Invalid id: the cluster is the only account"));
                }
                (Type::AMAZON_CUSTOMER_BY_EMAIL, _) => {
                    return Err(s3_error!(
                        UnresolvableGrantByEmailAddress,
                        "The e-mail address does not match any account."
                    ));
                }
                _ => return Err(unsupported()),
            }
        }
        match (owned, read, write) {
            (true, false, false) if authenticated => Ok(CannedAcl::AuthenticatedRead),
            (true, false, false) => Ok(CannedAcl::Private),
            (true, true, false) => Ok(CannedAcl::PublicRead),
            (true, true, true) => Ok(CannedAcl::PublicReadWrite),
            _ => Err(unsupported()),
        }
    }
}
