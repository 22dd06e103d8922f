//! Stores the replication rules of buckets, and reports how far an object is. The crate `replication` does the copying.

use std::collections::HashSet;

use access::reads;
use catalog::replication::{self, Status};
use node::CachedObject;
use s3s::dto::{
    DeleteBucketReplicationInput, DeleteBucketReplicationOutput, DeleteMarkerReplication, Destination,
    ExistingObjectReplication, GetBucketReplicationInput, GetBucketReplicationOutput, PutBucketReplicationInput,
    PutBucketReplicationOutput, ReplicationConfiguration, ReplicationRule, ReplicationRuleAndOperator,
    ReplicationRuleFilter, SourceSelectionCriteria, SseKmsEncryptedObjects,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use types::attributes::BucketChange;
use types::limits::{KEY_LEN_MAX, OBJECT_TAGS_MAX};
use types::notify::is_target_name;
use types::replication::{CYCLE_CODE, Configuration, Rule, SOURCE_HEADER};

use crate::call::Call;
use crate::state::S3Api;
use crate::tags;

const ARN_PREFIX: &str = "arn:aws:s3:::";
const ID_LEN_MAX: usize = 255;

impl S3Api {
    pub(crate) async fn put_bucket_replication(
        &self,
        mut request: S3Request<PutBucketReplicationInput>,
    ) -> S3Result<S3Response<PutBucketReplicationOutput>> {
        let call = Call::of(&mut request)?;
        let change = BucketChange::Replication(Some(configuration_of(request.input.replication_configuration)?));
        let headers = self.configure(&call, request.input.bucket, change).await?;
        Ok(S3Response::with_headers(PutBucketReplicationOutput::default(), headers))
    }

    pub(crate) async fn get_bucket_replication(
        &self,
        request: S3Request<GetBucketReplicationInput>,
    ) -> S3Result<S3Response<GetBucketReplicationOutput>> {
        let row = reads::read_bucket(&self.node, &request.input.bucket).await?;
        let stored = row.replication.as_ref().ok_or_else(|| s3_error!(ReplicationConfigurationNotFoundError))?;
        let Configuration { role, rules } = stored.configuration().map_err(|error| error::read(&error))?;
        let configuration = ReplicationConfiguration { role, rules: rules.into_iter().map(describe).collect() };
        Ok(S3Response::new(GetBucketReplicationOutput { replication_configuration: Some(configuration) }))
    }

    pub(crate) async fn delete_bucket_replication(
        &self,
        mut request: S3Request<DeleteBucketReplicationInput>,
    ) -> S3Result<S3Response<DeleteBucketReplicationOutput>> {
        let (call, bucket) = (Call::of(&mut request)?, request.input.bucket);
        let output = DeleteBucketReplicationOutput::default();
        // With groups, an earlier attempt may not have reached them all, and only a write waits for them.
        let may_remain = self.node.has_groups() && self.expect_cluster_version(catalog::LOGIC_WITH_REPLICATION).is_ok();
        if reads::read_bucket(&self.node, &bucket).await?.replication.is_none() && !may_remain {
            return Ok(S3Response::new(output));
        }
        Ok(S3Response::with_headers(output, self.configure(&call, bucket, BucketChange::Replication(None)).await?))
    }

    /// The value of `x-amz-replication-status`. Only the current version of a key has one.
    pub(crate) fn replication_status(
        &self,
        object: &CachedObject,
        names_version: bool,
    ) -> S3Result<Option<&'static str>> {
        let CachedObject { bucket, key, row: version, .. } = object;
        let read = || {
            let Some(row) = self.node.bucket(bucket)?.filter(|row| row.replication.is_some()) else { return Ok(None) };
            if names_version && self.node.object_row(bucket, key, None)?.is_none_or(|it| it.row.order != version.order)
            {
                return Ok(None);
            }
            self.node.read_rows(|rows| replication::status(rows, (bucket, &row), key, version))
        };
        Ok(read().map_err(|error| error::read(&error))?.map(|status| match status {
            Status::Completed => "COMPLETED",
            Status::Pending => "PENDING",
            Status::Failed => "FAILED",
        }))
    }

    /// Refuses a copy from another bucket that this one would send on. In a cycle, an old copy would overwrite a newer write.
    pub(crate) fn refuse_cycle(&self, call: &Call) -> S3Result<()> {
        let Some(source) = call.headers.get(SOURCE_HEADER) else { return Ok(()) };
        let permission = call.context.permission()?;
        let (bucket, key) = (&permission.bucket, permission.object.as_deref().unwrap_or_default());
        let row = self.node.bucket(bucket).map_err(|error| error::read(&error))?.unwrap_or_default();
        let rules = replication::configuration(&row).map_err(|error| error::read(&error))?;
        let message = if *source == format!("{}/{bucket}", self.node.cluster()) {
            "A bucket cannot hold its own copy."
        } else if rules.rules.iter().any(|rule| rule.is_enabled && key.starts_with(&rule.prefix)) {
            "This bucket has a replication rule for the key, so it takes no copies: they could return to their source."
        } else {
            return Ok(());
        };
        Err(error::custom(CYCLE_CODE, http::StatusCode::CONFLICT, message))
    }
}

pub(crate) fn configuration_of(given: ReplicationConfiguration) -> S3Result<Configuration> {
    let mut rules = given.rules.into_iter().map(rule_of).collect::<S3Result<Vec<Rule>>>()?;
    let mut ids = HashSet::new();
    if let Some(rule) = rules.iter().find(|rule| !rule.id.is_empty() && !ids.insert(rule.id.clone())) {
        return Err(s3_error!(InvalidArgument, "Two replication rules have the ID {:?}.", rule.id));
    }
    let mut priorities = HashSet::new();
    if rules.iter().any(|rule| rule.priority.is_some_and(|priority| !priorities.insert((&rule.target, priority)))) {
        return Err(s3_error!(InvalidRequest, "Two replication rules for one target have the same priority."));
    }
    let mut unused = (1_usize..).map(|number| format!("rule-{number}")).filter(|id| !ids.contains(id));
    rules.iter_mut().filter(|rule| rule.id.is_empty()).for_each(|rule| rule.id.extend(unused.next()));
    Ok(Configuration { role: given.role, rules })
}

fn rule_of(given: ReplicationRule) -> S3Result<Rule> {
    let is_first_form = given.filter.is_none() && given.prefix.is_some();
    let (prefix, tags) = match (given.prefix, given.filter) {
        (prefix, None) | (None, Some(ReplicationRuleFilter { prefix, tag: None, and: None, .. })) => {
            (prefix, Vec::new())
        }
        (None, Some(ReplicationRuleFilter { prefix: None, tag: Some(tag), and: None, .. })) => (None, vec![tag]),
        (None, Some(ReplicationRuleFilter { prefix: None, tag: None, and: Some(and), .. })) => {
            (and.prefix, and.tags.unwrap_or_default())
        }
        _ => return Err(s3_error!(MalformedXML, "A rule has a Prefix, or a Filter with one of Prefix, Tag and And.")),
    };
    let markers = given.delete_marker_replication.and_then(|markers| markers.status);
    if is_first_form && markers.is_some() {
        return Err(s3_error!(InvalidRequest, "DeleteMarkerReplication needs a rule with a Filter."));
    }
    let criteria = given.source_selection_criteria.unwrap_or_default();
    if criteria.replica_modifications.map(|it| is_enabled(it.status.as_str())).transpose()? == Some(true) {
        return Err(s3_error!(NotImplemented, "ReplicaModifications is not implemented: replication goes one way."));
    }
    let existing = given.existing_object_replication.map(|it| is_enabled(it.status.as_str())).transpose()?;
    if existing == Some(false) {
        return Err(s3_error!(
            NotImplemented,
            "Existing objects are always copied; leave out ExistingObjectReplication."
        ));
    }
    let rule = Rule {
        id: given.id.unwrap_or_default(),
        target: target_of(given.destination)?,
        is_enabled: is_enabled(given.status.as_str())?,
        priority: given.priority,
        names_empty_prefix: !is_first_form && prefix.as_deref() == Some(""),
        prefix: prefix.unwrap_or_default(),
        tags: tags::of_document(tags, OBJECT_TAGS_MAX)?,
        delete_markers: markers.map_or(Ok(is_first_form), |status| is_enabled(status.as_str()))?,
        kms: criteria.sse_kms_encrypted_objects.map_or(Ok(false), |kms| is_enabled(kms.status.as_str()))?,
        is_first_form,
        names_existing: existing.is_some(),
    };
    if rule.id.len() > ID_LEN_MAX || rule.prefix.len() > KEY_LEN_MAX {
        return Err(s3_error!(InvalidArgument, "The ID of a rule has at most 255 bytes, and its prefix 1,024."));
    }
    if rule.delete_markers && !rule.tags.is_empty() {
        return Err(s3_error!(
            InvalidRequest,
            "Delete marker replication is not supported if any Tag filter is specified."
        ));
    }
    Ok(rule)
}

/// A setting that was accepted and ignored could leave the copy less protected than its owner believes.
fn target_of(destination: Destination) -> S3Result<String> {
    let settings = [
        ("AccessControlTranslation", destination.access_control_translation.is_some()),
        ("Account", destination.account.is_some()),
        ("EncryptionConfiguration", destination.encryption_configuration.is_some()),
        ("Metrics", destination.metrics.is_some()),
        ("ReplicationTime", destination.replication_time.is_some()),
        ("StorageClass", destination.storage_class.is_some_and(|class| class.as_str() != "STANDARD")),
    ];
    if let Some((name, _)) = settings.into_iter().find(|(_, is_set)| *is_set) {
        return Err(s3_error!(
            NotImplemented,
            "{name} is not implemented for a destination. Leave it out: the copies get the defaults of the other bucket."
        ));
    }
    let name = destination.bucket.strip_prefix(ARN_PREFIX).filter(|name| is_target_name(name));
    name.map(str::to_owned).ok_or_else(|| {
        s3_error!(
            InvalidArgument,
            "A destination is {ARN_PREFIX}NAME, with the name of a target that an administrator has defined."
        )
    })
}

fn is_enabled(status: &str) -> S3Result<bool> {
    match status {
        "Enabled" => Ok(true),
        "Disabled" => Ok(false),
        _ => Err(s3_error!(MalformedXML, "A Status is Enabled or Disabled.")),
    }
}

pub(crate) fn describe(rule: Rule) -> ReplicationRule {
    let status = |is_on: bool| if is_on { "Enabled" } else { "Disabled" }.to_owned();
    let prefix = Some(rule.prefix.clone()).filter(|prefix| !prefix.is_empty() || rule.names_empty_prefix);
    let mut filter = ReplicationRuleFilter::default();
    match (prefix, &rule.tags[..]) {
        (prefix, []) => filter.prefix = prefix,
        (None, [tag]) => filter.tag = Some(tags::tag(tag)),
        (prefix, all) => {
            filter.and = Some(ReplicationRuleAndOperator { prefix, tags: Some(all.iter().map(tags::tag).collect()) });
        }
    }
    let markers = DeleteMarkerReplication { status: Some(status(rule.delete_markers).into()) };
    let kms = SseKmsEncryptedObjects { status: status(true).into() };
    ReplicationRule {
        id: Some(rule.id),
        status: status(rule.is_enabled).into(),
        priority: rule.priority,
        prefix: rule.is_first_form.then_some(rule.prefix),
        filter: (!rule.is_first_form).then_some(filter),
        delete_marker_replication: (!rule.is_first_form).then_some(markers),
        existing_object_replication: rule
            .names_existing
            .then(|| ExistingObjectReplication { status: status(true).into() }),
        source_selection_criteria: rule
            .kms
            .then_some(SourceSelectionCriteria { sse_kms_encrypted_objects: Some(kms), replica_modifications: None }),
        destination: Destination { bucket: format!("{ARN_PREFIX}{}", rule.target), ..Destination::default() },
    }
}
