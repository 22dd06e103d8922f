//! Multipart uploads: start, parts, completion, abort, listings.

use access::reads;
use catalog::query;
use catalog::rows::{BodyAt, UploadRow};
use http::HeaderMap;
use percent_encoding::utf8_percent_encode;
use s3s::dto::{
    AbortMultipartUploadInput, AbortMultipartUploadOutput, ChecksumType, CompleteMultipartUploadInput,
    CompleteMultipartUploadOutput, CompletedPart as CompletedPartDto, CopyPartResult, CreateMultipartUploadInput,
    CreateMultipartUploadOutput, ListPartsInput, ListPartsOutput, Part, UploadPartCopyInput, UploadPartCopyOutput,
    UploadPartInput, UploadPartOutput,
};
use s3s::{S3Error, S3ErrorCode, S3Request, S3Response, S3Result, s3_error};
use s3wire::body::algorithm_name;
use s3wire::elements::ExtraElements;
use s3wire::error;
use s3wire::error_fields::{self, ErrorFields as _};
use s3wire::request::PATH_ESCAPES;
use types::attributes::Attributes;
use types::command::{AbortUpload, CompleteUpload, CompletedPart, Condition, CreateUpload, UploadPart};
use types::limits::PARTS_MAX;
use types::object::{Checksum, ChecksumAlgorithm, ChecksumKind};
use types::{Op, OrderKey, Outcome};

use crate::attributes::{self, lock_headers, named_tags};
use crate::call::Call;
use crate::checksums;
use crate::conditions::{self, ReadCondition, Verdict};
use crate::convert::{etag, len_i64, timestamp, upload_id};
use crate::copy_source::{Extent, copy_range};
use crate::customer_keys::CustomerKey;
use crate::encryption::{self, Encryption};
use crate::kms::{self, Requested};
use crate::list::{blocking, page_len};
use crate::put::checksum_of;
use crate::sink::Stored;
use crate::state::S3Api;
use crate::write::unexpected;
use crate::{headers, storage_class};

/// The settings that CreateMultipartUpload fixed for the object.
pub(crate) struct UploadSettings {
    pub(crate) attributes: Attributes,
    pub(crate) is_encrypted: bool,
    checksum_kind: Option<ChecksumKind>,
}

impl S3Api {
    pub(crate) async fn create_multipart_upload(
        &self,
        mut request: S3Request<CreateMultipartUploadInput>,
    ) -> S3Result<S3Response<CreateMultipartUploadOutput>> {
        let (requested, customer_key) = encryption::take_choice(&mut request)?;
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let algorithm =
            input.checksum_algorithm.as_ref().map(|name| checksums::named_algorithm(name.as_str())).transpose()?;
        let checksum = upload_checksum(algorithm, input.checksum_type.as_ref())?;
        let given = attributes::of_write(named_tags(input.tagging.as_ref())?, &lock_headers!(input))?;
        let mut attributes = self.attributes(&mut call, given)?;
        attributes.customer_key = customer_key.as_ref().map(|key| key.key_check(None));
        call.fingerprint = customer_key.as_ref().map(|key| key.fingerprint(&[0; 16]));
        let chosen = self.choose_kms_key(&mut call, &input.bucket, &requested, &mut attributes).await;
        self.defer_refusal(&mut call, (&input.bucket, &input.key), chosen).await?;
        let (requested, envelope) = (requested.is_by_node(), attributes.kms.clone());
        let op = Op::CreateUpload(CreateUpload {
            bucket: input.bucket.clone(),
            key: input.key.clone(),
            metadata: headers::metadata(&call.headers, input.metadata)?,
            checksum,
            attributes,
            encrypted: requested,
        });
        let (outcome, mut headers) = self.write(&call, op).await?;
        headers.extend(CustomerKey::confirmation(customer_key.as_ref()));
        kms::confirm(&mut headers, envelope.as_deref());
        let Outcome::UploadCreated(upload) = outcome else { return Err(unexpected(&outcome)) };
        let is_encrypted = customer_key.is_none() && (requested || self.demands_encryption(&input.bucket)?);
        let output = CreateMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(upload.to_hex()),
            checksum_algorithm: checksum.map(|(algorithm, _)| checksums::algorithm(algorithm)),
            checksum_type: checksum.map(|(_, kind)| checksums::kind(kind)),
            server_side_encryption: encryption::shown(is_encrypted),
            ..CreateMultipartUploadOutput::default()
        };
        Ok(S3Response::with_headers(output, headers))
    }

    pub(crate) async fn upload_part(
        &self,
        mut request: S3Request<UploadPartInput>,
    ) -> S3Result<S3Response<UploadPartOutput>> {
        let (requested, customer_key) = encryption::take_choice(&mut request)?;
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        headers::wait(&call.headers)?;
        let number = part_number(input.part_number)?;
        let upload = upload_id(&input.upload_id)?;
        let row = self.expect_upload(&input.bucket, &input.key, upload).await?;
        self.expect_repeated(&mut call, &requested, &row.attributes, row.encrypted)?;
        let customer_key = CustomerKey::verify(customer_key, &row.attributes)?;
        let data_key = self.data_key(&row.attributes).await;
        let data_key = self.defer_refusal(&mut call, (&input.bucket, &input.key), data_key).await?;
        if attributes::locks(&row.attributes, &*reads::expect_bucket(&self.node, &input.bucket).await?) {
            let checked = attributes::expect_checksum(&call, "Put Part");
            self.defer_refusal(&mut call, (&input.bucket, &input.key), checked).await?;
        }
        let default = row.checksum.map(|(algorithm, _)| algorithm);
        let encryption =
            Encryption { by_node: row.encrypted, customer_key: customer_key.as_ref(), data_key: data_key.as_ref() };
        let (stored, claimed) = self.take_body(&call, &input.bucket, default, encryption).await?;
        let checksum = checksum_of(&stored);
        if let (Some(expected), Some(actual)) = (default, &checksum)
            && expected != actual.algorithm
            && claimed
        {
            return Err(s3_error!(
                InvalidRequest,
                "Checksum Type mismatch occurred, expected checksum Type: {}, actual checksum Type: {}",
                algorithm_name(expected).to_ascii_lowercase(),
                algorithm_name(actual.algorithm).to_ascii_lowercase()
            ));
        }
        let part = UploadPart { bucket: input.bucket, key: input.key, upload, number, ..UploadPart::default() };
        let (tag, mut headers) = self.write_part(&mut call, part, stored, customer_key.as_ref()).await?;
        kms::describe(&mut headers, row.attributes.kms.as_deref());
        let output = UploadPartOutput {
            e_tag: Some(etag(tag)),
            server_side_encryption: encryption::shown(row.encrypted && customer_key.is_none()),
            ..UploadPartOutput::default()
        };
        if let Some(checksum) = &checksum {
            checksums::insert_header(&mut headers, checksum.algorithm, checksums::text(checksum, 0));
        }
        Ok(S3Response::with_headers(output, headers))
    }

    pub(crate) async fn upload_part_copy(
        &self,
        mut request: S3Request<UploadPartCopyInput>,
    ) -> S3Result<S3Response<UploadPartCopyOutput>> {
        let (requested, customer_key) = encryption::take_choice(&mut request)?;
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let number = part_number(input.part_number)?;
        let upload = upload_id(&input.upload_id)?;
        let mut source = crate::copy::source(&input.copy_source, Condition::default())?;
        let place = self.authorize_source(&mut call, &mut source).await?;
        let row = self.expect_upload(&input.bucket, &input.key, upload).await?;
        self.expect_repeated(&mut call, &requested, &row.attributes, row.encrypted)?;
        let customer_key = CustomerKey::verify(customer_key, &row.attributes)?;
        let data_key = self.data_key(&row.attributes).await;
        let data_key = self.defer_refusal(&mut call, (&input.bucket, &input.key), data_key).await?;
        let extent = Extent { range: input.copy_source_range.clone(), has_tags: false };
        let opened = self.open_source(&mut call, (&source, &place), extent).await?;
        let source_version = opened.row().version_id();
        let condition = ReadCondition {
            if_match: input.copy_source_if_match.as_ref(),
            if_none_match: input.copy_source_if_none_match.as_ref(),
            if_modified_since: input.copy_source_if_modified_since.as_ref(),
            if_unmodified_since: input.copy_source_if_unmodified_since.as_ref(),
        };
        let verdict = condition.evaluate(&opened.row().etag(), opened.row().modified_ms() / 1000);
        if verdict != Verdict::Proceed {
            return Err(error::precondition(format!("x-amz-copy-source-{}", condition.name(verdict))));
        }
        let range = copy_range(input.copy_source_range.as_deref(), opened.row().len)?;
        let algorithm = row.checksum.map(|(algorithm, _)| algorithm);
        // As with CopyObject, the copy of an encrypted source is always encrypted.
        let by_node = row.encrypted || (opened.is_encrypted() && customer_key.is_none());
        let (len, pieces) = (range.end - range.start, self.source_body(opened, range).await?);
        let encryption = Encryption { by_node, customer_key: customer_key.as_ref(), data_key: data_key.as_ref() };
        let stored = self.take_stored(&call, &input.bucket, pieces, len, algorithm, encryption).await?;
        let checksum = checksum_of(&stored);
        let part = UploadPart { bucket: input.bucket, key: input.key, upload, number, ..UploadPart::default() };
        let (tag, mut headers) = self.write_part(&mut call, part, stored, customer_key.as_ref()).await?;
        kms::describe(&mut headers, row.attributes.kms.as_deref());
        let modified = headers
            .get(s3wire::outcome::ORDER_HEADER)
            .and_then(|order| OrderKey::from_hex(order.to_str().ok()?))
            .map(|order| timestamp(order.timestamp.unix_ms()));
        let result = CopyPartResult { e_tag: Some(etag(tag)), last_modified: modified, ..CopyPartResult::default() };
        let output = UploadPartCopyOutput {
            copy_part_result: Some(result),
            copy_source_version_id: source_version.map(OrderKey::to_hex),
            server_side_encryption: encryption::shown(by_node && customer_key.is_none()),
            ..UploadPartCopyOutput::default()
        };
        let extra = ExtraElements::default().before("</CopyPartResult>", [checksums::element(checksum.as_ref(), 0)]);
        Ok(extra.attach(S3Response::with_headers(output, headers)))
    }

    pub(crate) async fn complete_multipart_upload(
        &self,
        mut request: S3Request<CompleteMultipartUploadInput>,
    ) -> S3Result<S3Response<CompleteMultipartUploadOutput>> {
        let (requested, mut customer_key) = encryption::take_choice(&mut request)?;
        let mut call = Call::of(&mut request)?;
        let input = request.input;
        let upload = upload_id(&input.upload_id)?;
        let settings = self.upload_settings(&input.bucket, &input.key, upload).await?;
        if let Some(settings) = &settings {
            self.expect_repeated(&mut call, &requested, &settings.attributes, settings.is_encrypted)?;
            // A completion touches no bytes, so it needs no key. A key that is sent must be the right one.
            if customer_key.is_some() {
                customer_key = CustomerKey::verify(customer_key, &settings.attributes)?;
            }
        }
        let has_customer_key = settings.as_ref().is_some_and(|settings| settings.attributes.customer_key.is_some());
        let checksum = whole_checksum(
            &call.headers,
            input.checksum_type.as_ref(),
            settings.as_ref().and_then(|settings| settings.checksum_kind),
        )?;
        let parts = input.multipart_upload.and_then(|upload| upload.parts).unwrap_or_default();
        if parts.is_empty() || parts.len() > usize::from(PARTS_MAX) {
            return Err(s3_error!(MalformedXML));
        }
        let op = Op::CompleteUpload(CompleteUpload {
            bucket: input.bucket.clone(),
            key: input.key.clone(),
            upload,
            parts: parts.iter().map(completed_part).collect::<S3Result<_>>()?,
            condition: conditions::destination(input.if_match.as_ref(), input.if_none_match.as_ref()),
            checksum,
            len: input
                .mpu_object_size
                .map(u64::try_from)
                .transpose()
                .map_err(|_| s3_error!(InvalidRequest, "Value for x-amz-mp-object-size header is invalid."))?,
        });
        let host = call.headers.get(http::header::HOST).and_then(|host| host.to_str().ok()).unwrap_or("localhost");
        let location = format!(
            "{}://{host}/{}/{}",
            crate::convert::scheme(call.context.condition_values.secure),
            input.bucket,
            utf8_percent_encode(&input.key, PATH_ESCAPES)
        );
        let written = self.write(&call, op).await;
        let (outcome, mut headers) =
            written.map_err(|error| self.describe_part(error, (&input.bucket, &input.key, upload), &parts))?;
        headers.extend(CustomerKey::confirmation(customer_key.as_ref()));
        kms::describe(&mut headers, settings.as_ref().and_then(|settings| settings.attributes.kms.as_deref()));
        let Outcome::Written(written) = outcome else { return Err(unexpected(&outcome)) };
        let output = CompleteMultipartUploadOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            location: Some(location),
            e_tag: Some(etag(written.etag)),
            version_id: written.version.map(OrderKey::to_hex),
            server_side_encryption: encryption::shown(written.encrypted && !has_customer_key),
            checksum_type: written.checksum.as_ref().map(|checksum| checksums::kind(checksum.kind)),
            ..CompleteMultipartUploadOutput::default()
        };
        let checksum = [checksums::element(written.checksum.as_ref(), written.parts)];
        let extra = ExtraElements::default().before("</CompleteMultipartUploadResult>", checksum);
        Ok(extra.attach(S3Response::with_headers(output, headers)))
    }

    pub(crate) async fn abort_multipart_upload(
        &self,
        mut request: S3Request<AbortMultipartUploadInput>,
    ) -> S3Result<S3Response<AbortMultipartUploadOutput>> {
        let call = Call::of(&mut request)?;
        let input = request.input;
        let upload = upload_id(&input.upload_id)?;
        if let Some(initiated) = &input.if_match_initiated_time
            && conditions::unix_secs(initiated) != upload.timestamp.unix_secs()
        {
            return Err(error::precondition("x-amz-if-match-initiated-time"));
        }
        let op = Op::AbortUpload(AbortUpload { bucket: input.bucket, key: input.key, upload, expired: false });
        let (_, headers) = self.write(&call, op).await?;
        Ok(S3Response::with_headers(AbortMultipartUploadOutput::default(), headers))
    }

    pub(crate) async fn list_parts(&self, request: S3Request<ListPartsInput>) -> S3Result<S3Response<ListPartsOutput>> {
        let input = request.input;
        let max = page_len(input.max_parts, "max-parts")?;
        let marker = input.part_number_marker.unwrap_or(0);
        let after = u16::try_from(marker).map_err(|_| s3_error!(InvalidArgument, "part-number-marker is invalid"))?;
        reads::expect_bucket(&self.node, &input.bucket).await?;
        let upload = upload_id(&input.upload_id)?;
        let (bucket, key) = (input.bucket.clone(), input.key.clone());
        let page = blocking(&self.node, &input.bucket, Some(&input.key), move |view| {
            query::list_parts(view, &bucket, &key, upload, after, max)
        })
        .await?
        .ok_or_else(|| s3_error!(NoSuchUpload))?;
        let part = |(number, row): (u16, catalog::rows::PartRow)| Part {
            e_tag: Some(etag(row.etag())),
            last_modified: Some(timestamp(row.modified_ms())),
            part_number: Some(i32::from(number)),
            size: Some(len_i64(row.len)),
            ..Part::default()
        };
        let part_checksums = page.parts.iter().map(|(_, row)| checksums::element(row.checksum.as_ref(), 0));
        let extra = ExtraElements::default().before("</Part>", part_checksums);
        let owner = self.owner();
        Ok(extra.attach(S3Response::new(ListPartsOutput {
            bucket: Some(input.bucket),
            key: Some(input.key),
            upload_id: Some(input.upload_id),
            max_parts: i32::try_from(max).ok(),
            part_number_marker: Some(marker),
            // Also on the last page: MinIO's SDK for Java fails without it.
            next_part_number_marker: Some(
                page.next.or(page.parts.last().map(|(number, _)| *number)).map_or(0, i32::from),
            ),
            is_truncated: Some(page.next.is_some()),
            parts: Some(page.parts.into_iter().map(part).collect()),
            initiator: Some(s3s::dto::Initiator { display_name: Some(page.upload.principal), id: owner.id.clone() }),
            owner: Some(owner),
            storage_class: Some(storage_class::listed(page.upload.attributes.storage_class)),
            checksum_algorithm: page.upload.checksum.map(|(algorithm, _)| checksums::algorithm(algorithm)),
            checksum_type: page.upload.checksum.map(|(_, kind)| checksums::kind(kind)),
            ..ListPartsOutput::default()
        })))
    }

    /// Adds the ETag of the part for which a completion was refused, and its size if that was the reason.
    fn describe_part(
        &self,
        mut error: S3Error,
        (bucket, key, upload): (&str, &str, OrderKey),
        parts: &[CompletedPartDto],
    ) -> S3Error {
        let Some(number) = error_fields::number(&error, "PartNumber") else { return error };
        let named = parts.iter().find(|part| part.part_number == Some(i32::from(number)));
        if let Some(tag) = named.and_then(|part| part.e_tag.as_ref()) {
            error = error.field("ETag", tag.value());
        }
        if *error.code() == S3ErrorCode::EntityTooSmall
            && let Ok(Some(page)) =
                query::list_parts(&self.node.read(), bucket, key, upload, number.saturating_sub(1), 1)
            && let Some((_, row)) = page.parts.first()
        {
            error = error.field("ProposedSize", row.len);
        }
        error
    }

    async fn write_part(
        &self,
        call: &mut Call,
        part: UploadPart,
        stored: Stored,
        customer_key: Option<&CustomerKey>,
    ) -> S3Result<(String, HeaderMap)> {
        call.fingerprint = customer_key.map(|key| key.fingerprint(&stored.digests.md5));
        let (checksum, salt) = (checksum_of(&stored), customer_key.map(CustomerKey::salt));
        let Stored { body, len, digest, md5, sealed_key, digests: _ } = stored;
        let op = Op::UploadPart(UploadPart { body, len, digest, md5, checksum, sealed_key, salt, ..part });
        let (outcome, mut headers) = self.write(call, op).await?;
        let Outcome::PartStored(tag) = outcome else { return Err(unexpected(&outcome)) };
        headers.extend(CustomerKey::confirmation(customer_key));
        Ok((tag, headers))
    }

    /// Some clients send the ACL and the encryption header of an upload again with every part and with the completion.
    fn expect_repeated(
        &self,
        call: &mut Call,
        requested: &Requested,
        upload: &Attributes,
        is_encrypted: bool,
    ) -> S3Result<()> {
        // Otherwise anyone who may write could finish an abandoned import with other bytes, and so choose an object's date.
        call.is_import = upload.imported.is_some();
        call.acl.take_if(|acl| self.object_acl(*acl) == upload.acl);
        if matches!(requested, Requested::Kms(_)) && upload.kms.is_none() {
            return Err(s3_error!(InvalidArgument, "The upload was started without SSE-KMS."));
        }
        if requested.is_by_node() && !is_encrypted {
            return Err(s3_error!(InvalidArgument, "The upload was started without x-amz-server-side-encryption."));
        }
        Ok(())
    }

    /// The settings of an upload that is in progress, or that has become the current object: its completion may be sent again.
    pub(crate) async fn upload_settings(
        &self,
        bucket: &str,
        key: &str,
        upload: OrderKey,
    ) -> S3Result<Option<UploadSettings>> {
        if let Some(row) = self.find_upload(bucket, key, upload).await? {
            let checksum_kind = row.checksum.map(|(_, kind)| kind);
            return Ok(Some(UploadSettings { attributes: row.attributes, is_encrypted: row.encrypted, checksum_kind }));
        }
        let object = self.node.object_row(bucket, key, None).map_err(|error| error::read(&error))?;
        Ok(object.filter(|object| object.row.body == BodyAt::Parts(upload)).map(|object| UploadSettings {
            attributes: object.row.attributes.clone(),
            is_encrypted: object.row.encrypted,
            checksum_kind: object.row.checksum.as_ref().map(|checksum| checksum.kind),
        }))
    }

    /// An upload's settings never change, so a row in the local state will do. If the upload has ended meanwhile, the command
    /// that follows is refused.
    async fn find_upload(&self, bucket: &str, key: &str, upload: OrderKey) -> S3Result<Option<UploadRow>> {
        let find = || self.node.upload(bucket, key, upload).map_err(|error| error::read(&error));
        if let Some(row) = find()? {
            return Ok(Some(row));
        }
        reads::catch_up(&self.node, bucket, key).await?;
        find()
    }

    /// The upload, which must be in progress. This is checked before a part's body is received.
    async fn expect_upload(&self, bucket: &str, key: &str, upload: OrderKey) -> S3Result<UploadRow> {
        match self.find_upload(bucket, key, upload).await? {
            Some(row) => Ok(row),
            None => {
                reads::expect_bucket(&self.node, bucket).await?;
                Err(s3_error!(NoSuchUpload))
            }
        }
    }
}

fn part_number(number: i32) -> S3Result<u16> {
    u16::try_from(number).ok().filter(|number| (1..=PARTS_MAX).contains(number)).ok_or_else(|| {
        s3_error!(InvalidArgument, "Part number must be an integer between 1 and 10000, inclusive")
            .argument("partNumber", number)
    })
}

/// Algorithm and kind of the checksum that an upload's object is to have.
fn upload_checksum(
    algorithm: Option<ChecksumAlgorithm>,
    kind: Option<&ChecksumType>,
) -> S3Result<Option<(ChecksumAlgorithm, ChecksumKind)>> {
    let kind = kind.map(checksum_kind).transpose()?;
    let Some(algorithm) = algorithm else {
        return match kind {
            None => Ok(None),
            Some(_) => Err(s3_error!(
                InvalidRequest,
                "The x-amz-checksum-type header can only be used with the x-amz-checksum-algorithm header."
            )),
        };
    };
    let default = match algorithm {
        ChecksumAlgorithm::Crc64Nvme => ChecksumKind::FullObject,
        _ => ChecksumKind::Composite,
    };
    let kind = kind.unwrap_or(default);
    let possible = match kind {
        ChecksumKind::FullObject => algorithm.is_crc(),
        ChecksumKind::Composite => algorithm != ChecksumAlgorithm::Crc64Nvme,
    };
    if !possible {
        return Err(s3_error!(
            InvalidRequest,
            "The {} checksum type cannot be used with the {} checksum algorithm.",
            checksums::kind(kind).as_str(),
            algorithm_name(algorithm).to_ascii_lowercase()
        ));
    }
    Ok(Some((algorithm, kind)))
}

fn checksum_kind(kind: &ChecksumType) -> S3Result<ChecksumKind> {
    match kind.as_str() {
        ChecksumType::FULL_OBJECT => Ok(ChecksumKind::FullObject),
        ChecksumType::COMPOSITE => Ok(ChecksumKind::Composite),
        _ => Err(s3_error!(InvalidRequest, "Value for x-amz-checksum-type header is invalid.")),
    }
}

/// The object checksum that a completion expects. Its type defaults to that of the upload.
fn whole_checksum(
    headers: &HeaderMap,
    named: Option<&ChecksumType>,
    of_upload: Option<ChecksumKind>,
) -> S3Result<Option<Checksum>> {
    let texts = checksums::header_texts(headers);
    let Some((algorithm, value)) = checksums::one_of(&texts)? else { return Ok(None) };
    let numbered = texts.iter().any(|(_, text)| text.is_some_and(|text| text.contains('-')));
    let kind = match named {
        Some(kind) => checksum_kind(kind)?,
        None if numbered => ChecksumKind::Composite,
        None if algorithm.is_crc() => of_upload.unwrap_or(ChecksumKind::FullObject),
        None => of_upload.unwrap_or(ChecksumKind::Composite),
    };
    Ok(Some(Checksum { algorithm, kind, value }))
}

fn completed_part(part: &CompletedPartDto) -> S3Result<CompletedPart> {
    let number = part.part_number.ok_or_else(|| s3_error!(MalformedXML))?;
    let tag = part.e_tag.as_ref().ok_or_else(|| s3_error!(MalformedXML))?;
    let checksum = checksums::of_part(part)?;
    Ok(CompletedPart {
        number: part_number(number)?,
        etag: tag.value().to_owned(),
        checksum: checksum.map(|(algorithm, value)| Checksum { algorithm, kind: ChecksumKind::FullObject, value }),
    })
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    #[test]
    fn upload_checksums() {
        use ChecksumAlgorithm::{Crc32, Crc64Nvme, Sha256};
        let full = ChecksumType::from_static(ChecksumType::FULL_OBJECT);
        let composite = ChecksumType::from_static(ChecksumType::COMPOSITE);
        assert_eq!(upload_checksum(None, None).unwrap(), None);
        assert_eq!(upload_checksum(Some(Crc32), None).unwrap(), Some((Crc32, ChecksumKind::Composite)));
        assert_eq!(upload_checksum(Some(Crc32), Some(&full)).unwrap(), Some((Crc32, ChecksumKind::FullObject)));
        assert_eq!(upload_checksum(Some(Crc64Nvme), None).unwrap(), Some((Crc64Nvme, ChecksumKind::FullObject)));
        assert!(upload_checksum(Some(Crc64Nvme), Some(&composite)).is_err());
        assert!(upload_checksum(Some(Sha256), Some(&full)).is_err());
        assert!(upload_checksum(None, Some(&full)).is_err());
    }

    #[test]
    fn part_numbers() {
        assert_eq!(part_number(1).unwrap(), 1);
        assert_eq!(part_number(10_000).unwrap(), 10_000);
        for bad in [0, -1, 10_001, i32::MAX] {
            assert!(part_number(bad).is_err());
        }
    }
}
