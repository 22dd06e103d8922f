import com.google.common.collect.ImmutableMultimap;
import io.minio.*;
import io.minio.errors.ErrorResponseException;
import io.minio.http.Method;
import io.minio.messages.*;
import java.io.ByteArrayInputStream;
import java.time.ZonedDateTime;
import java.util.*;
import java.util.concurrent.Callable;
import okhttp3.MultipartBody;
import okhttp3.OkHttpClient;
import okhttp3.Request;
import okhttp3.RequestBody;

/** Makes the bucket, object and multipart calls of MinIO's SDK for Java. Prints a name and a result for each, on one line. */
public class Calls {
  static final String B = "java-plain", LOCKED = "java-locked";
  static final byte[] SMALL = "hello".getBytes(), LARGE = "0123456789a".repeat(600_000).getBytes();
  static MinioClient s3;
  static MinioAsyncClient parts;
  static String endpoint;

  interface Action {
    void run() throws Exception;
  }

  public static void main(String[] arguments) throws Exception {
    endpoint = "http://127.0.0.1:" + arguments[0];
    s3 = MinioClient.builder().endpoint(endpoint).credentials(arguments[1], arguments[2]).build();
    parts = MinioAsyncClient.builder().endpoint(endpoint).credentials(arguments[1], arguments[2]).build();
    buckets();
    objects();
    presigned();
    multipart();
    versions();
    System.exit(0);
  }

  static void buckets() {
    run("makeBucket", () -> s3.makeBucket(MakeBucketArgs.builder().bucket(B).build()));
    run("makeBucket again", () -> s3.makeBucket(MakeBucketArgs.builder().bucket(B).build()));
    run("makeBucket with locks", () -> s3.makeBucket(MakeBucketArgs.builder().bucket(LOCKED).objectLock(true).build()));
    for (var name : List.of(B, "missing")) call("bucketExists " + name, () -> s3.bucketExists(BucketExistsArgs.builder().bucket(name).build()));
    call("listBuckets", () -> s3.listBuckets().stream().map(each -> each.name() + (each.creationDate() != null)).toList());
    var policy = """
        {"Version":"2012-10-17","Statement":[{"Effect":"Allow","Principal":{"AWS":["*"]},"Action":["s3:GetObject"],"Resource":["arn:aws:s3:::java-plain/*"]}]}""";
    var rule = new LifecycleRule(Status.ENABLED, null, new Expiration((ZonedDateTime) null, 30, null), new RuleFilter(""), "old", new NoncurrentVersionExpiration(2), null, null);
    run("setBucketPolicy", () -> s3.setBucketPolicy(SetBucketPolicyArgs.builder().bucket(B).config(policy).build()));
    run("setBucketTags", () -> s3.setBucketTags(SetBucketTagsArgs.builder().bucket(B).tags(Map.of("team", "a b")).build()));
    run("setBucketLifecycle", () -> s3.setBucketLifecycle(SetBucketLifecycleArgs.builder().bucket(B).config(new LifecycleConfiguration(List.of(rule))).build()));
    run("setBucketEncryption", () -> s3.setBucketEncryption(SetBucketEncryptionArgs.builder().bucket(B).config(SseConfiguration.newConfigWithSseS3Rule()).build()));
    settings("");
    run("deleteBucketPolicy", () -> s3.deleteBucketPolicy(DeleteBucketPolicyArgs.builder().bucket(B).build()));
    run("deleteBucketTags", () -> s3.deleteBucketTags(DeleteBucketTagsArgs.builder().bucket(B).build()));
    run("deleteBucketLifecycle", () -> s3.deleteBucketLifecycle(DeleteBucketLifecycleArgs.builder().bucket(B).build()));
    run("deleteBucketEncryption", () -> s3.deleteBucketEncryption(DeleteBucketEncryptionArgs.builder().bucket(B).build()));
    run("deleteBucketNotification", () -> s3.deleteBucketNotification(DeleteBucketNotificationArgs.builder().bucket(B).build()));
    settings(" unset");
    call("getBucketNotification", () -> xml(s3.getBucketNotification(GetBucketNotificationArgs.builder().bucket(B).build())));
    call("getBucketReplication", () -> xml(s3.getBucketReplication(GetBucketReplicationArgs.builder().bucket(B).build())));
    call("getBucketVersioning unset", () -> s3.getBucketVersioning(GetBucketVersioningArgs.builder().bucket(B).build()).status());
  }

  static void settings(String state) {
    call("getBucketPolicy" + state, () -> s3.getBucketPolicy(GetBucketPolicyArgs.builder().bucket(B).build()));
    call("getBucketTags" + state, () -> s3.getBucketTags(GetBucketTagsArgs.builder().bucket(B).build()).get());
    call("getBucketLifecycle" + state, () -> xml(s3.getBucketLifecycle(GetBucketLifecycleArgs.builder().bucket(B).build())));
    call("getBucketEncryption" + state, () -> xml(s3.getBucketEncryption(GetBucketEncryptionArgs.builder().bucket(B).build())));
  }

  static void objects() {
    for (var key : List.of("k", "dir/\u00fc +&%?#~*(1).txt")) {
      call("putObject " + key, () -> written(s3.putObject(put(B, key, SMALL).userMetadata(Map.of("Colour", "teal")).tags(Map.of("kind", "cat")).build())));
      call("statObject " + key, () -> stat(B, key));
      call("getObject " + key, () -> read(get(key)));
      call("copyObject " + key, () -> written(s3.copyObject(copy(source(key)).build())));
    }
    call("putObject folder", () -> written(s3.putObject(put(B, "folder/", new byte[0]).build())));
    call("putObject encrypted", () -> written(s3.putObject(put(B, "secret", SMALL).sse(new ServerSideEncryptionS3()).build())));
    call("getObject range", () -> read(get("k").offset(1L).length(3L)));
    call("getObject past the end", () -> read(get("k").offset(9L)));
    call("getObject wrong ETag", () -> read(get("k").matchETag("0")));
    call("getObject missing", () -> read(get("missing")));
    call("statObject missing", () -> stat(B, "missing"));
    call("statObject missing bucket", () -> stat("missing", "k"));
    run("downloadObject", () -> s3.downloadObject(DownloadObjectArgs.builder().bucket(B).object("k").filename("file.txt").overwrite(true).build()));
    call("uploadObject", () -> written(s3.uploadObject(UploadObjectArgs.builder().bucket(B).object("file").filename("file.txt").build())));
    call("copyObject wrong ETag", () -> written(s3.copyObject(copy(source("k").matchETag("0")).build())));
    call("copyObject range", () -> written(s3.copyObject(copy(source("k").offset(1L).length(2L)).build())));
    run("copyObject replacing", () -> s3.copyObject(copy(source("k")).metadataDirective(Directive.REPLACE).userMetadata(Map.of("a", "b")).build()));
    call("statObject replaced", () -> stat(B, "copy"));
    run("setObjectTags", () -> s3.setObjectTags(SetObjectTagsArgs.builder().bucket(B).object("file").tags(Map.of("a", "b c")).build()));
    run("deleteObjectTags", () -> s3.deleteObjectTags(DeleteObjectTagsArgs.builder().bucket(B).object("copy").build()));
    for (var key : List.of("k", "file", "copy")) call("getObjectTags " + key, () -> s3.getObjectTags(GetObjectTagsArgs.builder().bucket(B).object(key).build()).get());
    call("listObjects", () -> list(ListObjectsArgs.builder().bucket(B).fetchOwner(true)));
    call("listObjects in pages", () -> list(ListObjectsArgs.builder().bucket(B).recursive(true).maxKeys(1)));
    call("listObjects version 1", () -> list(ListObjectsArgs.builder().bucket(B).useApiVersion1(true).recursive(true).maxKeys(1)));
    call("listObjects version 1 with folders", () -> list(ListObjectsArgs.builder().bucket(B).useApiVersion1(true).maxKeys(1)));
    call("listObjects with metadata", () -> new TreeMap<>(s3.listObjects(ListObjectsArgs.builder().bucket(B).prefix("k").includeUserMetadata(true).build()).iterator().next().get().userMetadata()));
    call("removeObjects", () -> remove(B, false, new DeleteObject("copy"), new DeleteObject("missing")));
    run("removeObject", () -> s3.removeObject(RemoveObjectArgs.builder().bucket(B).object("file").build()));
    run("removeBucket not empty", () -> s3.removeBucket(RemoveBucketArgs.builder().bucket(B).build()));
    var packed = List.of(new SnowballObject("packed", new ByteArrayInputStream(SMALL), SMALL.length, null));
    run("uploadSnowballObjects", () -> s3.uploadSnowballObjects(UploadSnowballObjectsArgs.builder().bucket(B).objects(packed).build()));
    var input = new InputSerialization(null, false, null, null, FileHeaderInfo.NONE, null, null, null);
    var select = SelectObjectContentArgs.builder().bucket(B).object("k").sqlExpression("select * from S3Object").requestProgress(false).inputSerialization(input);
    run("selectObjectContent", () -> s3.selectObjectContent(select.outputSerialization(new OutputSerialization('\n')).build()).close());
  }

  static void presigned() {
    for (var method : List.of(Method.PUT, Method.GET, Method.HEAD, Method.DELETE)) {
      var url = GetPresignedObjectUrlArgs.builder().method(method).bucket(B).object("a b+c").build();
      var body = method == Method.PUT ? RequestBody.create(SMALL) : null;
      call("getPresignedObjectUrl " + method, () -> fetch(new Request.Builder().url(s3.getPresignedObjectUrl(url)).method(method.name(), body)));
    }
    call("getPresignedPostFormData", () -> {
      var policy = new PostPolicy(B, ZonedDateTime.now().plusDays(1));
      policy.addEqualsCondition("key", "form");
      policy.addContentLengthRangeCondition(1, 10);
      var form = new MultipartBody.Builder().setType(MultipartBody.FORM).addFormDataPart("key", "form");
      s3.getPresignedPostFormData(policy).forEach(form::addFormDataPart);
      return fetch(new Request.Builder().url(endpoint + "/" + B).post(form.addFormDataPart("file", "f", RequestBody.create(SMALL)).build()));
    });
  }

  static void multipart() throws Exception {
    call("putObject stream", () -> written(s3.putObject(put(B, "large", LARGE).build())));
    var sources = List.of("large", "k").stream().map(key -> ComposeSource.builder().bucket(B).object(key).build()).toList();
    call("composeObject", () -> written(s3.composeObject(ComposeObjectArgs.builder().bucket(B).object("joined").sources(sources).build())));
    call("getObject composed", () -> read(get("joined")));
    var id = parts.createMultipartUploadAsync(B, null, "open", null, null).get().result().uploadId();
    var etag = parts.uploadPartAsync(B, null, "open", SMALL, SMALL.length, id, 1, null, null).get().etag();
    call("uploadPartCopy", () -> parts.uploadPartCopyAsync(B, null, "open", id, 2, ImmutableMultimap.of("x-amz-copy-source", B + "/k"), null).get().result().etag());
    call("listParts", () -> parts.listPartsAsync(B, null, "open", null, null, id, null, null).get().result().partList().stream().map(part -> part.etag() + part.partSize()).toList());
    for (var key : List.of("open", "none")) {
      call("listMultipartUploads " + key, () -> parts.listMultipartUploadsAsync(B, null, null, null, null, null, key, null, null, null).get().result().uploads().stream().map(Upload::objectName).toList());
    }
    run("completeMultipartUpload small part", () -> parts.completeMultipartUploadAsync(B, null, "open", id, new Part[] {new Part(1, etag), new Part(2, etag)}, null, null).get());
    run("abortMultipartUpload", () -> parts.abortMultipartUploadAsync(B, null, "open", id, null, null).get());
    run("listParts aborted", () -> parts.listPartsAsync(B, null, "open", null, null, id, null, null).get());
  }

  static void versions() throws Exception {
    var id = s3.putObject(put(LOCKED, "k", SMALL).build()).versionId();
    Callable<Object> retention = () -> xml(s3.getObjectRetention(GetObjectRetentionArgs.builder().bucket(LOCKED).object("k").versionId(id).build()));
    Callable<Object> hold = () -> s3.isObjectLegalHoldEnabled(IsObjectLegalHoldEnabledArgs.builder().bucket(LOCKED).object("k").versionId(id).build());
    call("getObjectRetention unset", retention);
    call("isObjectLegalHoldEnabled unset", hold);
    var until = new Retention(RetentionMode.GOVERNANCE, ZonedDateTime.parse("2090-01-01T00:00:00Z"));
    run("setObjectRetention", () -> s3.setObjectRetention(SetObjectRetentionArgs.builder().bucket(LOCKED).object("k").config(until).build()));
    run("enableObjectLegalHold", () -> s3.enableObjectLegalHold(EnableObjectLegalHoldArgs.builder().bucket(LOCKED).object("k").build()));
    call("getObjectRetention", retention);
    call("isObjectLegalHoldEnabled", hold);
    call("statObject locked", () -> stat(LOCKED, "k"));
    run("disableObjectLegalHold", () -> s3.disableObjectLegalHold(DisableObjectLegalHoldArgs.builder().bucket(LOCKED).object("k").build()));
    call("putObject with retention", () -> written(s3.putObject(put(LOCKED, "kept", SMALL).retention(until).build())));
    var daily = new ObjectLockConfiguration(RetentionMode.GOVERNANCE, new RetentionDurationDays(1));
    run("setObjectLockConfiguration", () -> s3.setObjectLockConfiguration(SetObjectLockConfigurationArgs.builder().bucket(LOCKED).config(daily).build()));
    call("getObjectLockConfiguration", () -> xml(s3.getObjectLockConfiguration(GetObjectLockConfigurationArgs.builder().bucket(LOCKED).build())));
    call("putObject stream locked", () -> written(s3.putObject(put(LOCKED, "large", LARGE).build())));
    run("deleteObjectLockConfiguration", () -> s3.deleteObjectLockConfiguration(DeleteObjectLockConfigurationArgs.builder().bucket(LOCKED).build()));
    run("removeObject marker", () -> s3.removeObject(RemoveObjectArgs.builder().bucket(LOCKED).object("k").build()));
    call("statObject marker", () -> stat(LOCKED, "k"));
    call("getObject version", () -> read(get("k").bucket(LOCKED).versionId(id)));
    call("copyObject version", () -> written(s3.copyObject(copy(source("k").bucket(LOCKED).versionId(id)).build())));
    call("listObjects versions", () -> list(ListObjectsArgs.builder().bucket(LOCKED).includeVersions(true).maxKeys(1)));
    call("removeObjects locked", () -> remove(LOCKED, false, new DeleteObject("k", id)));
    call("removeObjects bypassing", () -> remove(LOCKED, true, new DeleteObject("k", id)));
    var enabled = new VersioningConfiguration(VersioningConfiguration.Status.ENABLED, false);
    run("setBucketVersioning", () -> s3.setBucketVersioning(SetBucketVersioningArgs.builder().bucket(B).config(enabled).build()));
    call("getBucketVersioning", () -> s3.getBucketVersioning(GetBucketVersioningArgs.builder().bucket(B).build()).status());
  }

  static PutObjectArgs.Builder put(String bucket, String key, byte[] body) {
    return PutObjectArgs.builder().bucket(bucket).object(key).stream(new ByteArrayInputStream(body), body == LARGE ? -1 : body.length, 5 << 20);
  }

  static GetObjectArgs.Builder get(String key) {
    return GetObjectArgs.builder().bucket(B).object(key);
  }

  static CopySource.Builder source(String key) {
    return CopySource.builder().bucket(B).object(key);
  }

  static CopyObjectArgs.Builder copy(CopySource.Builder source) {
    return CopyObjectArgs.builder().bucket(B).object("copy").source(source.build());
  }

  static Object read(GetObjectArgs.Builder request) throws Exception {
    try (var body = s3.getObject(request.build())) {
      return Arrays.hashCode(body.readAllBytes());
    }
  }

  static Object stat(String bucket, String key) throws Exception {
    var found = s3.statObject(StatObjectArgs.builder().bucket(bucket).object(key).build());
    return Arrays.asList(found.size(), found.etag(), found.contentType(), found.userMetadata(), found.retentionRetainUntilDate(), found.legalHold().status());
  }

  static Object written(ObjectWriteResponse response) {
    return Arrays.asList(response.object(), response.etag(), response.versionId() != null);
  }

  static Object list(ListObjectsArgs.Builder request) throws Exception {
    var items = new ArrayList<Object>();
    for (var result : s3.listObjects(request.build())) {
      var item = result.get();
      items.add(item.isDeleteMarker() ? item.objectName() : Arrays.asList(item.objectName(), item.size(), item.etag(), item.isLatest(), item.storageClass()));
      if (items.size() > 20) return "endless";
    }
    return items;
  }

  static Object remove(String bucket, boolean bypass, DeleteObject... objects) throws Exception {
    var codes = new ArrayList<String>();
    for (var error : s3.removeObjects(RemoveObjectsArgs.builder().bucket(bucket).bypassGovernanceMode(bypass).objects(List.of(objects)).build())) {
      codes.add(error.get().code());
    }
    return codes;
  }

  static Object fetch(Request.Builder request) throws Exception {
    try (var response = new OkHttpClient().newCall(request.build()).execute()) {
      return Arrays.asList(response.code(), response.header("etag"), response.body().string());
    }
  }

  static Object xml(Object document) throws Exception {
    return document == null ? null : Xml.marshal(document);
  }

  static void run(String name, Action action) {
    call(name, () -> {
      action.run();
      return "done";
    });
  }

  static void call(String name, Callable<Object> callable) {
    Object result;
    try {
      result = callable.call();
    } catch (Throwable error) {
      while (error.getCause() != null) error = error.getCause();
      result = "error " + (error instanceof ErrorResponseException refused ? refused.errorResponse().code() : error);
    }
    System.out.println(name + "\t" + String.valueOf(result).replace('\n', ' '));
  }
}
