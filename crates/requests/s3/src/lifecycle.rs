//! Bucket lifecycle: converts between the S3 document and the rules that the catalog stores.

use std::collections::BTreeSet;
use std::sync::Arc;

use access::reads;
use aws_lc_rs::digest;
use catalog::lifecycle::expiry_of_current;
use catalog::query;
use http::{HeaderMap, HeaderValue};
use node::CachedObject;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use s3s::dto::{
    AbortIncompleteMultipartUpload, BucketLifecycleConfiguration, DeleteBucketLifecycleInput,
    DeleteBucketLifecycleOutput, ExpirationStatus, GetBucketLifecycleConfigurationInput,
    GetBucketLifecycleConfigurationOutput, LifecycleExpiration, LifecycleRule as RuleDto, LifecycleRuleAndOperator,
    LifecycleRuleFilter, NoncurrentVersionExpiration, PutBucketLifecycleConfigurationInput,
    PutBucketLifecycleConfigurationOutput, Tag, TimestampFormat, TransitionDefaultMinimumObjectSize,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use s3wire::error;
use types::Outcome;
use types::attributes::{BucketChange, InertSetting};
use types::lifecycle::{Expiration, Filter, FilterForm, Lifecycle, LifecycleRule, NoncurrentExpiration};
use types::limits::{
    KEY_LEN_MAX, LIFECYCLE_ID_CHARS_MAX, LIFECYCLE_KEEP_MAX, LIFECYCLE_RULES_MAX, OBJECT_TAGS_MAX, RETAIN_UNTIL_MS_MAX,
};
use types::state::StateRead;

use crate::call::Call;
use crate::convert::{len_i64, timestamp, unix_ms};
use crate::state::{CachedLifecycle, S3Api};
use crate::tags;

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

impl S3Api {
    /// The bucket's lifecycle in the local state; `None` if the bucket does not exist.
    fn lifecycle(&self, bucket: &str) -> S3Result<Option<Arc<CachedLifecycle>>> {
        let read = |rows: &dyn StateRead| {
            let exists = query::bucket(rows, bucket)?.is_some();
            let row = query::lifecycle(rows, bucket)?;
            Ok(exists.then(|| CachedLifecycle(row.map(|row| row.lifecycle))))
        };
        self.node.of_bucket(&self.lifecycle_cache, bucket, read).map_err(|error| error::read(&error))
    }

    pub(crate) async fn get_bucket_lifecycle_configuration(
        &self,
        request: S3Request<GetBucketLifecycleConfigurationInput>,
    ) -> S3Result<S3Response<GetBucketLifecycleConfigurationOutput>> {
        let bucket = request.input.bucket;
        let row = reads::read_bucket(&self.node, &bucket).await?;
        let kept = self.lifecycle(&bucket)?;
        let lifecycle = kept.as_ref().and_then(|kept| kept.0.as_ref());
        let lifecycle = lifecycle.ok_or_else(|| s3_error!(NoSuchLifecycleConfiguration))?;
        Ok(S3Response::new(GetBucketLifecycleConfigurationOutput {
            rules: Some(lifecycle.rules.iter().map(shown).collect()),
            transition_default_minimum_object_size: Some(transition_size(row.has(InertSetting::TransitionSizeVaries))),
        }))
    }

    pub(crate) async fn put_bucket_lifecycle_configuration(
        &self,
        mut request: S3Request<PutBucketLifecycleConfigurationInput>,
    ) -> S3Result<S3Response<PutBucketLifecycleConfigurationOutput>> {
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let varies =
            match input.transition_default_minimum_object_size.as_ref().map(TransitionDefaultMinimumObjectSize::as_str)
            {
                None | Some(TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K) => false,
                Some(TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS) => true,
                Some(other) => {
                    return Err(s3_error!(InvalidRequest, "Invalid TransitionDefaultMinimumObjectSize found: {other}"));
                }
            };
        let mut document = input.lifecycle_configuration.ok_or_else(|| s3_error!(MalformedXML))?;
        // MinIO applies a rule without a filter to every object. For other clients, such a rule is a dangerous mistake.
        if crate::headers::is_from_minio_sdk(&call.headers) {
            for rule in document.rules.iter_mut().filter(|rule| rule.prefix.is_none()) {
                rule.filter.get_or_insert_default();
            }
        }
        let lifecycle = of_document(document)?;
        let headers = self.configure(&call, input.bucket.clone(), BucketChange::Lifecycle(Some(lifecycle))).await?;
        self.set_inert(&mut call, input.bucket, InertSetting::TransitionSizeVaries, varies).await?;
        let output = PutBucketLifecycleConfigurationOutput {
            transition_default_minimum_object_size: Some(transition_size(varies)),
        };
        Ok(S3Response::with_headers(output, headers))
    }

    pub(crate) async fn delete_bucket_lifecycle(
        &self,
        mut request: S3Request<DeleteBucketLifecycleInput>,
    ) -> S3Result<S3Response<DeleteBucketLifecycleOutput>> {
        let call = Call::of(&mut request)?;
        let headers = self.configure(&call, request.input.bucket, BucketChange::Lifecycle(None)).await?;
        Ok(S3Response::with_headers(DeleteBucketLifecycleOutput {}, headers))
    }

    /// `x-amz-expiration` for the current version of a key: the expiry date, and the rule that sets it.
    pub(crate) fn expiration(&self, object: &CachedObject) -> S3Result<Option<String>> {
        let Some(kept) = self.lifecycle(&object.bucket)? else { return Ok(None) };
        let expiry = kept.0.as_ref().and_then(|lifecycle| expiry_of_current(lifecycle, &object.key, &object.row));
        // An HTTP date cannot express a year after 9999.
        let Some(expiry) = expiry.filter(|expiry| expiry.at_ms <= RETAIN_UNTIL_MS_MAX) else { return Ok(None) };
        let mut date = Vec::new();
        timestamp(expiry.at_ms).format(TimestampFormat::HttpDate, &mut date).map_err(S3Error::internal_error)?;
        let rule = utf8_percent_encode(&expiry.rule.id, NON_ALPHANUMERIC);
        Ok(Some(format!("expiry-date=\"{}\", rule-id=\"{rule}\"", String::from_utf8_lossy(&date))))
    }

    /// Adds `x-amz-expiration` to the response of a write, unless the object has already been replaced.
    pub(crate) fn add_expiration_header(&self, call: &Call, outcome: &Outcome, headers: &mut HeaderMap) {
        let (Outcome::Written(written), Ok(permission)) = (outcome, call.context.permission()) else { return };
        let (bucket, Some(key)) = (&permission.bucket, &permission.object) else { return };
        let has_rules = self.lifecycle(bucket).is_ok_and(|kept| kept.is_some_and(|kept| kept.0.is_some()));
        // Errors are ignored: the write has succeeded, and must not be reported as failed.
        if has_rules
            && let Ok(Some(object)) = self.node.object_row(bucket, key, None)
            && object.row.order == written.order
            && let Ok(Some(text)) = self.expiration(&object)
            && let Ok(value) = HeaderValue::try_from(text)
        {
            headers.insert("x-amz-expiration", value);
        }
    }
}

/// The minimum size for transitions. It has no effect, because transitions are not implemented.
fn transition_size(varies: bool) -> TransitionDefaultMinimumObjectSize {
    TransitionDefaultMinimumObjectSize::from_static(if varies {
        TransitionDefaultMinimumObjectSize::VARIES_BY_STORAGE_CLASS
    } else {
        TransitionDefaultMinimumObjectSize::ALL_STORAGE_CLASSES_128K
    })
}

fn of_document(document: BucketLifecycleConfiguration) -> S3Result<Lifecycle> {
    if !(1..=LIFECYCLE_RULES_MAX).contains(&document.rules.len()) {
        return Err(s3_error!(MalformedXML));
    }
    let mut rules = document.rules.into_iter().map(rule).collect::<S3Result<Vec<_>>>()?;
    let mut ids = BTreeSet::new();
    for rule in rules.iter().filter(|rule| !rule.id.is_empty()) {
        if !ids.insert(rule.id.clone()) {
            return Err(s3_error!(InvalidArgument, "Rule ID must be unique. Found same ID for more than one rule"));
        }
    }
    for rule in rules.iter_mut().filter(|rule| rule.id.is_empty()) {
        rule.id = (0_u32..).map(|attempt| name(rule, attempt)).find(|id| ids.insert(id.clone())).unwrap_or_default();
    }
    Ok(Lifecycle { rules })
}

/// An ID for a rule that has none. It is derived from the rule, so it is stable.
fn name(rule: &LifecycleRule, attempt: u32) -> String {
    let mut bytes = attempt.to_be_bytes().to_vec();
    minicbor::encode(rule, &mut bytes).expect("encoding into a vector cannot fail");
    digest::digest(&digest::SHA256, &bytes).as_ref()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
}

fn rule(dto: RuleDto) -> S3Result<LifecycleRule> {
    if dto.transitions.is_some() || dto.noncurrent_version_transitions.is_some() {
        return Err(s3_error!(
            NotImplemented,
            "Transitions to other storage classes are not implemented; move a bucket to other storage with `entangle bucket placement`."
        ));
    }
    let id = dto.id.unwrap_or_default();
    if id.chars().count() > LIFECYCLE_ID_CHARS_MAX {
        return Err(s3_error!(
            InvalidArgument,
            "ID length should not exceed allowed limit of {LIFECYCLE_ID_CHARS_MAX}"
        ));
    }
    let enabled = match dto.status.as_str() {
        ExpirationStatus::ENABLED => true,
        ExpirationStatus::DISABLED => false,
        _ => return Err(s3_error!(MalformedXML)),
    };
    let filter = filter(dto.prefix, dto.filter)?;
    let expiration = dto.expiration.map(expiration).transpose()?;
    let noncurrent = dto.noncurrent_version_expiration.map(|given| noncurrent(&given, &filter)).transpose()?;
    let abort_days = match dto.abort_incomplete_multipart_upload {
        None => None,
        Some(abort) => {
            Some(positive(abort.days_after_initiation, "DaysAfterInitiation", "AbortIncompleteMultipartUpload")?)
        }
    };
    if expiration.is_none() && noncurrent.is_none() && abort_days.is_none() {
        return Err(s3_error!(InvalidRequest, "At least one action needs to be specified in a rule"));
    }
    let is_narrow = !filter.tags.is_empty() || filter.longer_than.is_some() || filter.shorter_than.is_some();
    let of_all = [
        (abort_days.is_some(), "AbortIncompleteMultipartUpload"),
        (expiration == Some(Expiration::LoneMarkers), "ExpiredObjectDeleteMarker"),
    ];
    if let Some((_, action)) = of_all.into_iter().find(|(acts, _)| *acts && is_narrow) {
        return Err(s3_error!(InvalidRequest, "{action} cannot be specified with Tags or object sizes."));
    }
    Ok(LifecycleRule { id, enabled, filter, expiration, noncurrent, abort_days })
}

fn positive(days: Option<i32>, name: &str, action: &str) -> S3Result<u32> {
    let days = days.ok_or_else(|| s3_error!(MalformedXML, "The {action} action needs '{name}', of at least 1."))?;
    u32::try_from(days)
        .ok()
        .filter(|days| *days > 0)
        .ok_or_else(|| s3_error!(InvalidArgument, "'{name}' for {action} action must be a positive integer"))
}

fn expiration(given: LifecycleExpiration) -> S3Result<Expiration> {
    let lone_markers = given.expired_object_delete_marker.unwrap_or(false);
    match (given.days, given.date, lone_markers) {
        (Some(days), None, false) => Ok(Expiration::Days(positive(Some(days), "Days", "Expiration")?)),
        (None, Some(date), false) => {
            let at_ms = unix_ms(&date);
            if !at_ms.is_multiple_of(DAY_MS) {
                return Err(s3_error!(InvalidArgument, "'Date' must be at midnight GMT"));
            }
            Ok(Expiration::Date(at_ms))
        }
        (None, None, true) => Ok(Expiration::LoneMarkers),
        _ => Err(s3_error!(MalformedXML)),
    }
}

fn noncurrent(given: &NoncurrentVersionExpiration, filter: &Filter) -> S3Result<NoncurrentExpiration> {
    let days = positive(given.noncurrent_days, "NoncurrentDays", "NoncurrentVersionExpiration")?;
    let keep = match given.newer_noncurrent_versions {
        None => None,
        Some(_) if filter.form == FilterForm::Prefix => {
            return Err(s3_error!(InvalidRequest, "NewerNoncurrentVersions needs a Filter element in its rule"));
        }
        Some(keep) => {
            let keep = u32::try_from(keep).ok().filter(|keep| (1..=LIFECYCLE_KEEP_MAX).contains(keep));
            Some(keep.ok_or_else(|| {
                s3_error!(InvalidArgument, "'NewerNoncurrentVersions' must be between 1 and {LIFECYCLE_KEEP_MAX}")
            })?)
        }
    };
    Ok(NoncurrentExpiration { days, keep })
}

fn filter(prefix: Option<String>, filter: Option<LifecycleRuleFilter>) -> S3Result<Filter> {
    let malformed = || s3_error!(MalformedXML);
    let (form, and) = match (prefix, filter) {
        (Some(prefix), None) => (
            FilterForm::Prefix,
            LifecycleRuleAndOperator { prefix: Some(prefix), ..LifecycleRuleAndOperator::default() },
        ),
        (None, Some(LifecycleRuleFilter { and, object_size_greater_than, object_size_less_than, prefix, tag })) => {
            let plain = LifecycleRuleAndOperator {
                object_size_greater_than,
                object_size_less_than,
                prefix,
                tags: tag.map(|tag| vec![tag]),
            };
            let criteria = [
                and.is_some(),
                plain.object_size_greater_than.is_some(),
                plain.object_size_less_than.is_some(),
                plain.prefix.is_some(),
                plain.tags.is_some(),
            ];
            if criteria.into_iter().filter(|given| *given).count() > 1 {
                return Err(malformed());
            }
            and.map_or((FilterForm::Plain, plain), |and| (FilterForm::And, and))
        }
        _ => return Err(malformed()),
    };
    // An empty `And` is a mistake. Accepting it would apply the rule to every object.
    if matches!(form, FilterForm::And) && and == LifecycleRuleAndOperator::default() {
        return Err(malformed());
    }
    if and.prefix.as_ref().is_some_and(|prefix| prefix.len() > KEY_LEN_MAX) {
        return Err(s3_error!(InvalidRequest, "The maximum size of a prefix is {KEY_LEN_MAX}."));
    }
    let size = |size: Option<i64>| {
        size.map(u64::try_from).transpose().map_err(|_| s3_error!(InvalidRequest, "An object size is negative"))
    };
    let (longer_than, shorter_than) = (size(and.object_size_greater_than)?, size(and.object_size_less_than)?);
    if longer_than.unwrap_or(0) >= shorter_than.unwrap_or(u64::MAX) {
        let message = "'ObjectSizeLessThan' has to be a value greater than 'ObjectSizeGreaterThan'";
        return Err(s3_error!(InvalidRequest, "{message}"));
    }
    let tags = tags::of_document(and.tags.unwrap_or_default(), OBJECT_TAGS_MAX)?;
    Ok(Filter { form, prefix: and.prefix, tags, longer_than, shorter_than })
}

/// A rule in the form in which the client wrote it.
fn shown(rule: &LifecycleRule) -> RuleDto {
    let days = |days: u32| i32::try_from(days).ok();
    let expiration = rule.expiration.map(|expiration| match expiration {
        Expiration::Days(number) => LifecycleExpiration { days: days(number), ..LifecycleExpiration::default() },
        Expiration::Date(at_ms) => {
            LifecycleExpiration { date: Some(timestamp(at_ms)), ..LifecycleExpiration::default() }
        }
        Expiration::LoneMarkers => {
            LifecycleExpiration { expired_object_delete_marker: Some(true), ..LifecycleExpiration::default() }
        }
    });
    let noncurrent = rule.noncurrent.map(|noncurrent| NoncurrentVersionExpiration {
        newer_noncurrent_versions: noncurrent.keep.and_then(days),
        noncurrent_days: days(noncurrent.days),
    });
    let abort = rule.abort_days.map(|number| AbortIncompleteMultipartUpload { days_after_initiation: days(number) });
    RuleDto {
        abort_incomplete_multipart_upload: abort,
        expiration,
        filter: shown_filter(&rule.filter),
        id: Some(rule.id.clone()),
        noncurrent_version_expiration: noncurrent,
        noncurrent_version_transitions: None,
        prefix: rule.filter.prefix.clone().filter(|_| rule.filter.form == FilterForm::Prefix),
        status: ExpirationStatus::from_static(if rule.enabled {
            ExpirationStatus::ENABLED
        } else {
            ExpirationStatus::DISABLED
        }),
        transitions: None,
    }
}

fn shown_filter(filter: &Filter) -> Option<LifecycleRuleFilter> {
    let tags: Vec<Tag> = filter.tags.iter().map(tags::tag).collect();
    let and = LifecycleRuleAndOperator {
        object_size_greater_than: filter.longer_than.map(len_i64),
        object_size_less_than: filter.shorter_than.map(len_i64),
        prefix: filter.prefix.clone(),
        tags: Some(tags).filter(|tags| !tags.is_empty()),
    };
    match filter.form {
        FilterForm::Prefix => None,
        FilterForm::And => Some(LifecycleRuleFilter { and: Some(and), ..LifecycleRuleFilter::default() }),
        FilterForm::Plain => Some(LifecycleRuleFilter {
            and: None,
            object_size_greater_than: and.object_size_greater_than,
            object_size_less_than: and.object_size_less_than,
            prefix: and.prefix,
            tag: and.tags.into_iter().flatten().next(),
        }),
    }
}
