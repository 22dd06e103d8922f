//! What policy conditions see of a request beyond its head: the tags and the ACL that it writes, and the settings of the upload that it continues.

use access::{Action, Permission, RequestContext, RoutedHead, documents};
use s3s::S3Result;
use s3s::dto::Tagging;
use s3wire::outcome::version_selector;
use s3wire::request::find;
use types::OrderKey;

use crate::state::S3Api;
use crate::{kms, storage_class, tags};

impl S3Api {
    /// Adds the version, these values and the action that tags a new bucket to a permission. Malformed input adds nothing here; the operation refuses it.
    pub(crate) async fn describe(
        &self,
        permission: &mut Permission,
        request: &RoutedHead<'_>,
        context: &RequestContext,
    ) -> S3Result<()> {
        permission.version = version_selector(permission.condition_values.value("versionId")).unwrap_or_default();
        let header = |name: &str| find(request.headers, name).and_then(|value| value.to_str().ok());
        let header_tags = || tags::of_header(header("x-amz-tagging")).unwrap_or_default();
        let (creates_object, request_tags) = match request.operation {
            "PutObject" => (Some(true), header_tags()),
            "CopyObject" if header("x-amz-tagging-directive") == Some("REPLACE") => (Some(true), header_tags()),
            "CopyObject" => (Some(true), Vec::new()),
            "CreateMultipartUpload" => (Some(false), header_tags()),
            "UploadPart" | "UploadPartCopy" => {
                (Some(false), Box::pin(self.inherit_from_upload(permission, request)).await?)
            }
            "CompleteMultipartUpload" => (Some(true), Box::pin(self.inherit_from_upload(permission, request)).await?),
            "PutObjectTagging" => {
                let tag_set = documents::read::<Tagging>(&context.document()).map(|tagging| tagging.tag_set);
                (None, tag_set.into_iter().flatten().filter_map(|tag| tag.key.zip(tag.value)).collect())
            }
            "PutBucketAcl" | "PutObjectAcl" => {
                if let Ok(document) = documents::read(&context.document()) {
                    self.describe_acl(&document, &mut permission.condition_values);
                }
                return Ok(());
            }
            "CreateBucket" => {
                let has_tags = tags::of_bucket_configuration(&context.document()).is_ok_and(|tags| !tags.is_empty());
                permission.actions.extend(has_tags.then_some(Action::TagResource));
                return Ok(());
            }
            _ => return Ok(()),
        };
        permission.condition_values.request_tags = request_tags;
        let creates_object = creates_object.map(|creates| if creates { "true" } else { "false" });
        permission.condition_values.set_constant("creates-object", creates_object);
        Ok(())
    }

    /// Parts and completions do not repeat the headers of their upload. A policy that demands encryption must still let them through.
    /// Returns the tags of the upload.
    async fn inherit_from_upload(&self, permission: &mut Permission, request: &RoutedHead<'_>) -> S3Result<tags::Tags> {
        let mut parameters = form_urlencoded::parse(request.uri.query().unwrap_or_default().as_bytes());
        let id = parameters.find(|(name, _)| name == "uploadId").and_then(|(_, id)| OrderKey::from_hex(&id));
        let (Some(id), Some(key)) = (id, &permission.object) else { return Ok(Vec::new()) };
        let Some((attributes, is_encrypted)) = self
            .upload_settings(&permission.bucket, key, id)
            .await?
            .map(|found| (found.attributes, found.is_encrypted))
        else {
            return Ok(Vec::new());
        };
        let condition_values = &mut permission.condition_values;
        let has_customer_key = attributes.customer_key.is_some();
        let algorithm = if attributes.kms.is_some() { kms::ALGORITHM } else { "AES256" };
        condition_values.set("x-amz-server-side-encryption", (is_encrypted && !has_customer_key).then_some(algorithm));
        condition_values.set(kms::KEY_ID, attributes.kms_scope().map(|scope| &scope.name));
        condition_values.set("x-amz-server-side-encryption-customer-algorithm", has_customer_key.then_some("AES256"));
        condition_values.set("x-amz-storage-class", Some(storage_class::name(attributes.storage_class)));
        Ok(attributes.tags)
    }
}
