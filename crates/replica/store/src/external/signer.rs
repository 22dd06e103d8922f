//! Signs requests to other AWS services, with the credentials that an S3 vault would use.

use std::sync::Arc;

use http::HeaderMap;
use object_store::aws::AmazonS3ConfigKey as Setting;
use object_store::aws::{AmazonS3Builder, AwsAuthorizer, AwsCredentialProvider};
use object_store::client::HttpRequestBody;

use super::connect::{RETRY, check_aws_source};
use super::progress::Connector;
use super::{ExternalError, Settings, describe};

/// A source of AWS credentials, which renews temporary ones.
pub struct AwsSigner {
    credentials: AwsCredentialProvider,
    /// The region that the settings name.
    pub region: Option<String>,
    secrets: Arc<[String]>,
}

impl AwsSigner {
    /// Blocks while it loads certificates; sends nothing.
    pub fn new(settings: &Settings) -> Result<Self, ExternalError> {
        let mut builder = AmazonS3Builder::new().with_retry(RETRY).with_http_connector(Connector);
        for (key, value) in settings.known::<Setting>("aws_")? {
            builder = builder.with_config(key, value);
        }
        check_aws_source(&builder, settings)?;
        let (region, secrets) = (builder.get_config_value(&Setting::Region), settings.secrets());
        // The library offers its credential providers only through a client for some bucket.
        match builder.with_bucket_name("unused").build() {
            Ok(client) => Ok(Self { credentials: client.credentials().clone(), region, secrets }),
            Err(error) => Err(ExternalError::Config(describe(&error, &secrets))),
        }
    }

    /// The headers of the request, with a SigV4 signature. Its URI must be an absolute URL.
    pub async fn sign(
        &self,
        request: http::Request<Vec<u8>>,
        service: &str,
        region: &str,
    ) -> Result<HeaderMap, ExternalError> {
        let failed = |error: object_store::Error| ExternalError::Config(describe(&error, &self.secrets));
        let credential = self.credentials.get_credential().await.map_err(failed)?;
        // The library panics on text that no header can hold.
        let texts = [credential.key_id.as_str(), credential.token.as_deref().unwrap_or_default(), region];
        if !texts.iter().all(|text| text.bytes().all(|byte| byte.is_ascii_graphic())) {
            return Err(ExternalError::Config("the AWS credentials contain invalid characters".to_owned()));
        }
        let mut request = request.map(HttpRequestBody::from);
        AwsAuthorizer::new(&credential, service, region).try_authorize(&mut request, None).map_err(failed)?;
        Ok(request.into_parts().0.headers)
    }
}
