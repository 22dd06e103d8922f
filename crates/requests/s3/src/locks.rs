//! Object lock: the configuration of a bucket, and retention and legal hold of single versions.

use access::{RequestContext, reads};
use s3s::dto::{
    DefaultRetention as DefaultRetentionDto, GetObjectLegalHoldInput, GetObjectLegalHoldOutput,
    GetObjectLockConfigurationInput, GetObjectLockConfigurationOutput, GetObjectRetentionInput,
    GetObjectRetentionOutput, ObjectLockConfiguration, ObjectLockEnabled, ObjectLockLegalHold,
    ObjectLockLegalHoldStatus, ObjectLockRetention, ObjectLockRetentionMode, ObjectLockRule, PutObjectLegalHoldInput,
    PutObjectLegalHoldOutput, PutObjectLockConfigurationInput, PutObjectLockConfigurationOutput,
    PutObjectRetentionInput, PutObjectRetentionOutput,
};
use s3s::{S3Error, S3Request, S3Response, S3Result, s3_error};
use types::Op;
use types::attributes::{
    Attributes, BucketChange, ConfigureBucket, DefaultRetention, LockRule, ObjectChange, Retention, RetentionPeriod,
};
use types::limits::RETENTION_DAYS_MAX;

use crate::attributes::{hold_status, mode_of, mode_text};
use crate::call::Call;
use crate::convert::{timestamp, unix_ms};
use crate::state::S3Api;

impl S3Api {
    pub(crate) async fn get_object_lock_configuration(
        &self,
        request: S3Request<GetObjectLockConfigurationInput>,
    ) -> S3Result<S3Response<GetObjectLockConfigurationOutput>> {
        let bucket = reads::read_bucket(&self.node, &request.input.bucket).await?;
        let rule = bucket.lock.ok_or_else(|| s3_error!(ObjectLockConfigurationNotFoundError))?;
        let configuration = ObjectLockConfiguration {
            object_lock_enabled: Some(ObjectLockEnabled::from_static(ObjectLockEnabled::ENABLED)),
            rule: rule.default.map(|default| ObjectLockRule { default_retention: Some(shown(default)) }),
        };
        Ok(S3Response::new(GetObjectLockConfigurationOutput { object_lock_configuration: Some(configuration) }))
    }

    pub(crate) async fn put_object_lock_configuration(
        &self,
        mut request: S3Request<PutObjectLockConfigurationInput>,
    ) -> S3Result<S3Response<PutObjectLockConfigurationOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let rule = rule_of(input.object_lock_configuration)?;
        let op = Op::ConfigureBucket(ConfigureBucket { bucket: input.bucket, change: BucketChange::Lock(rule) });
        let (_, headers) = self.write(&call, op).await?;
        Ok(S3Response::with_headers(PutObjectLockConfigurationOutput::default(), headers))
    }

    pub(crate) async fn get_object_retention(
        &self,
        request: S3Request<GetObjectRetentionInput>,
    ) -> S3Result<S3Response<GetObjectRetentionOutput>> {
        let (context, input) = (RequestContext::of(&request)?, request.input);
        let attributes = self.lockable(&context, &input.key, input.version_id.as_deref()).await?;
        let retention = attributes.retention.ok_or_else(never_locked)?;
        let retention = ObjectLockRetention {
            mode: Some(ObjectLockRetentionMode::from_static(mode_text(retention.mode))),
            retain_until_date: Some(timestamp(retention.until_ms)),
        };
        Ok(S3Response::new(GetObjectRetentionOutput { retention: Some(retention) }))
    }

    pub(crate) async fn put_object_retention(
        &self,
        mut request: S3Request<PutObjectRetentionInput>,
    ) -> S3Result<S3Response<PutObjectRetentionOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let retention = match input.retention {
            // An empty element removes the retention.
            Some(ObjectLockRetention { mode: None, retain_until_date: None }) => None,
            Some(ObjectLockRetention { mode: Some(mode), retain_until_date: Some(until) }) => {
                let mode = mode_of(mode.as_str()).ok_or_else(|| s3_error!(MalformedXML))?;
                Some(Retention { mode, until_ms: unix_ms(&until) })
            }
            _ => return Err(s3_error!(MalformedXML)),
        };
        let bypass = input.bypass_governance_retention.unwrap_or(false);
        let place = (input.bucket, input.key, input.version_id);
        let (_, headers) = self.change_object(&call, place, ObjectChange::Retention { retention, bypass }).await?;
        Ok(S3Response::with_headers(PutObjectRetentionOutput::default(), headers))
    }

    pub(crate) async fn get_object_legal_hold(
        &self,
        request: S3Request<GetObjectLegalHoldInput>,
    ) -> S3Result<S3Response<GetObjectLegalHoldOutput>> {
        let (context, input) = (RequestContext::of(&request)?, request.input);
        let attributes = self.lockable(&context, &input.key, input.version_id.as_deref()).await?;
        let status = hold_status(attributes.legal_hold.ok_or_else(never_locked)?);
        let legal_hold = Some(ObjectLockLegalHold { status: Some(status) });
        Ok(S3Response::new(GetObjectLegalHoldOutput { legal_hold }))
    }

    pub(crate) async fn put_object_legal_hold(
        &self,
        mut request: S3Request<PutObjectLegalHoldInput>,
    ) -> S3Result<S3Response<PutObjectLegalHoldOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let status = input.legal_hold.and_then(|hold| hold.status);
        let hold = match status.as_ref().map(ObjectLockLegalHoldStatus::as_str) {
            Some(ObjectLockLegalHoldStatus::ON) => true,
            Some(ObjectLockLegalHoldStatus::OFF) => false,
            _ => return Err(s3_error!(MalformedXML)),
        };
        let place = (input.bucket, input.key, input.version_id);
        let (_, headers) = self.change_object(&call, place, ObjectChange::LegalHold(hold)).await?;
        Ok(S3Response::with_headers(PutObjectLegalHoldOutput::default(), headers))
    }

    /// Whether a deletion bypasses governance retention. In a bucket without Object Lock the header has no effect.
    pub(crate) async fn bypass(&self, bucket: &str, requested: Option<bool>) -> S3Result<bool> {
        Ok(requested == Some(true) && reads::read_bucket(&self.node, bucket).await?.lock.is_some())
    }

    /// The attributes of an object in a bucket that has object lock.
    async fn lockable(&self, context: &RequestContext, key: &str, version: Option<&str>) -> S3Result<Attributes> {
        let object = self.find_addressed(context, key, version, node::Detail::Row).await?;
        if reads::expect_bucket(&self.node, &context.permission()?.bucket).await?.lock.is_none() {
            return Err(s3_error!(InvalidRequest, "Bucket is missing Object Lock Configuration"));
        }
        Ok(object.row.attributes.clone())
    }
}

fn never_locked() -> S3Error {
    s3_error!(NoSuchObjectLockConfiguration, "The specified object does not have a ObjectLock configuration")
}

fn shown(default: DefaultRetention) -> DefaultRetentionDto {
    let number = |number: u32| i32::try_from(number).ok();
    let (days, years) = match default.period {
        RetentionPeriod::Days(days) => (number(days), None),
        RetentionPeriod::Years(years) => (None, number(years)),
    };
    DefaultRetentionDto { days, years, mode: Some(ObjectLockRetentionMode::from_static(mode_text(default.mode))) }
}

fn rule_of(configuration: Option<ObjectLockConfiguration>) -> S3Result<LockRule> {
    let malformed = || s3_error!(MalformedXML);
    let configuration = configuration.ok_or_else(malformed)?;
    let enabled = configuration.object_lock_enabled.as_ref().map(ObjectLockEnabled::as_str);
    if enabled != Some(ObjectLockEnabled::ENABLED) {
        return Err(malformed());
    }
    let Some(given) = configuration.rule.and_then(|rule| rule.default_retention) else {
        return Ok(LockRule::default());
    };
    let mode = given.mode.as_ref().and_then(|mode| mode_of(mode.as_str())).ok_or_else(malformed)?;
    let number = |number: i32| {
        let positive = u32::try_from(number).ok().filter(|number| *number > 0);
        positive.ok_or_else(|| s3_error!(InvalidArgument, "Default retention period must be a positive integer value."))
    };
    let period = match (given.days, given.years) {
        (Some(days), None) => RetentionPeriod::Days(number(days)?),
        (None, Some(years)) => RetentionPeriod::Years(number(years)?),
        _ => return Err(malformed()),
    };
    if period.days() > RETENTION_DAYS_MAX {
        return Err(s3_error!(InvalidArgument, "Default retention period too large."));
    }
    Ok(LockRule { default: Some(DefaultRetention { mode, period }) })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use types::attributes::RetentionMode;

    fn rule(enabled: &str, mode: &str, days: Option<i32>, years: Option<i32>) -> Result<LockRule, String> {
        let mode = Some(ObjectLockRetentionMode::from(mode.to_owned()));
        let rule = Some(ObjectLockRule { default_retention: Some(DefaultRetentionDto { days, mode, years }) });
        let object_lock_enabled = Some(ObjectLockEnabled::from(enabled.to_owned()));
        let configuration = ObjectLockConfiguration { object_lock_enabled, rule };
        rule_of(Some(configuration)).map_err(|error| error.code().as_str().to_owned())
    }

    #[test]
    fn a_default_retention_is_of_days_or_of_years() {
        let default = rule("Enabled", "COMPLIANCE", None, Some(100)).unwrap().default.unwrap();
        assert_eq!((default.mode, default.period), (RetentionMode::Compliance, RetentionPeriod::Years(100)));
        assert_eq!(shown(default).years, Some(100));
        assert!(rule("Enabled", "GOVERNANCE", Some(36_500), None).is_ok());
        for (enabled, mode, days, years, code) in [
            ("Disabled", "GOVERNANCE", Some(1), None, "MalformedXML"),
            ("Enabled", "governance", Some(1), None, "MalformedXML"),
            ("Enabled", "GOVERNANCE", Some(1), Some(1), "MalformedXML"),
            ("Enabled", "GOVERNANCE", None, None, "MalformedXML"),
            ("Enabled", "GOVERNANCE", Some(0), None, "InvalidArgument"),
            ("Enabled", "GOVERNANCE", None, Some(-1), "InvalidArgument"),
            ("Enabled", "GOVERNANCE", Some(36_501), None, "InvalidArgument"),
            ("Enabled", "GOVERNANCE", None, Some(101), "InvalidArgument"),
        ] {
            assert_eq!(rule(enabled, mode, days, years), Err(code.to_owned()), "{enabled} {mode} {days:?} {years:?}");
        }
        let only_on = ObjectLockConfiguration {
            object_lock_enabled: Some(ObjectLockEnabled::from_static("Enabled")),
            rule: None,
        };
        assert_eq!(rule_of(Some(only_on)).unwrap(), LockRule::default());
    }
}
