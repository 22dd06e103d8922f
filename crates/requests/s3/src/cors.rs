//! Stores the CORS configuration of buckets. The crate `frontend` applies it to requests.

use access::{Cors, documents};
use s3s::dto::{
    CORSConfiguration, DeleteBucketCorsInput, DeleteBucketCorsOutput, GetBucketCorsInput, GetBucketCorsOutput,
    PutBucketCorsInput, PutBucketCorsOutput,
};
use s3s::{S3Request, S3Response, S3Result, s3_error};
use types::attributes::{BucketChange, DocumentKind};

use crate::call::Call;
use crate::limits::CORS_LEN_MAX;
use crate::state::S3Api;

impl S3Api {
    pub(crate) async fn put_bucket_cors(
        &self,
        mut request: S3Request<PutBucketCorsInput>,
    ) -> S3Result<S3Response<PutBucketCorsOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        Cors::read(&input.cors_configuration).map_err(|reason| s3_error!(InvalidRequest, "{reason}"))?;
        let document = documents::write(&input.cors_configuration)?;
        if document.0.len() > CORS_LEN_MAX {
            return Err(s3_error!(InvalidRequest, "The CORS configuration is longer than {CORS_LEN_MAX} bytes"));
        }
        let change = BucketChange::Document(DocumentKind::Cors, Some(document));
        let headers = self.configure(&call, input.bucket, change).await?;
        Ok(S3Response::with_headers(PutBucketCorsOutput {}, headers))
    }

    pub(crate) async fn get_bucket_cors(
        &self,
        request: S3Request<GetBucketCorsInput>,
    ) -> S3Result<S3Response<GetBucketCorsOutput>> {
        let text = self.document(&request.input.bucket, DocumentKind::Cors).await?;
        let text = text.ok_or_else(|| s3_error!(NoSuchCORSConfiguration))?;
        let configuration: CORSConfiguration =
            documents::read(&text).map_err(|error| s3_error!(error, InternalError))?;
        Ok(S3Response::new(GetBucketCorsOutput { cors_rules: Some(configuration.cors_rules) }))
    }

    pub(crate) async fn delete_bucket_cors(
        &self,
        mut request: S3Request<DeleteBucketCorsInput>,
    ) -> S3Result<S3Response<DeleteBucketCorsOutput>> {
        let call = Call::of(&mut request)?;
        let change = BucketChange::Document(DocumentKind::Cors, None);
        let headers = self.configure(&call, request.input.bucket, change).await?;
        Ok(S3Response::with_headers(DeleteBucketCorsOutput {}, headers))
    }
}
