// Makes the bucket, object and multipart calls of MinIO's SDK for JavaScript. Prints a name and a result for each, on one line.
const { createHash } = require("node:crypto");
const fs = require("node:fs");
const { Readable } = require("node:stream");
const Minio = require("minio");

const MIB = 1 << 20;
const [port, accessKey, secretKey] = process.argv.slice(2);
const options = { endPoint: "127.0.0.1", port: Number(port), useSSL: false, accessKey, secretKey, partSize: 5 * MIB };
const s3 = new Minio.Client(options);
const [B, LOCKED] = ["js-plain", "js-locked"];
const large = [Buffer.alloc(5 * MIB, "0123456789a"), Buffer.alloc(MIB, "b")];
const md5 = (bytes) => createHash("md5").update(bytes).digest("hex");
const read = async (stream) => md5(Buffer.concat(await (await stream).toArray()));
const source = (Object, more) => new Minio.CopySourceOptions({ Bucket: B, Object, ...more });
const destination = (Object, more) => new Minio.CopyDestinationOptions({ Bucket: B, Object, ...more });

/** Sorts fields, and keeps only the presence of the values that each store chooses. */
function comparable(name, value) {
  if (name === "?xml" || (name === "size" && this.isDeleteMarker)) return undefined;
  if (value && /^(.*versionId|uploadId|lastModified|creationDate|initiated)$/i.test(name)) return "set";
  return value?.constructor === Object ? Object.fromEntries(Object.entries(value).sort()) : value;
}

async function call(name, run) {
  try {
    const result = await run();
    console.log(`${name}\t${JSON.stringify(result, comparable)}`);
    return result;
  } catch (error) {
    console.log(`${name}\terror ${error.code ?? error}`);
  }
}

async function buckets() {
  await call("makeBucket", () => s3.makeBucket(B));
  await call("makeBucket again", () => s3.makeBucket(B));
  await call("makeBucket with locks", () => s3.makeBucket(LOCKED, "us-east-1", { ObjectLocking: true }));
  await call("bucketExists", async () => [await s3.bucketExists(B), await s3.bucketExists("missing")]);
  await call("listBuckets", () => s3.listBuckets());
  await call("getBucketRegion", () => s3.getBucketRegionAsync(B));
  await call("getBucketVersioning unset", () => s3.getBucketVersioning(B));
  await call("getBucketReplication", () => s3.getBucketReplication(B));
  await call("getObjectLockConfig unset", () => s3.getObjectLockConfig(B));
  await call("removeAllBucketNotification", () => s3.removeAllBucketNotification(B));
  await call("getBucketNotification", () => s3.getBucketNotification(B));
  const rule = { ID: "old", Status: "Enabled", Expiration: { Days: 30 } };
  await call("setBucketLifecycle without filter", () => s3.setBucketLifecycle(LOCKED, { Rule: [rule] }));
  await s3.removeBucketLifecycle(LOCKED);
  const settings = { Tagging: { team: "a b" }, Encryption: undefined, Lifecycle: { Rule: [{ ...rule, Filter: { Prefix: "" } }] } };
  for (const [name, value] of Object.entries(settings)) {
    await call(`setBucket${name}`, () => s3[`setBucket${name}`](B, value));
    await call(`getBucket${name}`, () => s3[`getBucket${name}`](B));
    await call(`removeBucket${name}`, () => s3[`removeBucket${name}`](B));
    await call(`getBucket${name} unset`, () => s3[`getBucket${name}`](B));
  }
  const Statement = [{ Effect: "Allow", Principal: { AWS: ["*"] }, Action: ["s3:GetObject"], Resource: [`arn:aws:s3:::${B}/*`] }];
  await call("setBucketPolicy", () => s3.setBucketPolicy(B, JSON.stringify({ Version: "2012-10-17", Statement })));
  await call("getBucketPolicy", async () => JSON.parse(await s3.getBucketPolicy(B)));
  await call("setBucketPolicy empty", () => s3.setBucketPolicy(B, ""));
  await call("getBucketPolicy unset", () => s3.getBucketPolicy(B));
}

async function objects() {
  for (const key of ["k", "dir/ü +&%~*(1).txt", "007"]) {
    await call(`putObject ${key}`, () => s3.putObject(B, key, "hello", 5, { "Content-Type": "text/plain", Colour: "teal" }));
    await call(`statObject ${key}`, () => s3.statObject(B, key));
    await call(`getObject ${key}`, () => read(s3.getObject(B, key)));
    await call(`copyObject ${key}`, async () => (await s3.copyObject(source(key), destination("copy"))).Key);
  }
  await call("putObject folder", () => s3.putObject(B, "folder/", ""));
  await call("putObject without type", () => s3.putObject(B, "bare", "x").then(() => s3.statObject(B, "bare")));
  await call("getPartialObject", () => read(s3.getPartialObject(B, "k", 1, 3)));
  await call("getPartialObject past the end", () => read(s3.getPartialObject(B, "k", 9, 3)));
  await call("getObject missing", () => s3.getObject(B, "missing"));
  await call("getObject missing bucket", () => s3.getObject("missing", "k"));
  await call("getObject wrong secret", () => new Minio.Client({ ...options, secretKey: "wrong-secret" }).getObject(B, "k"));
  await call("statObject missing", () => s3.statObject(B, "missing"));
  await call("fGetObject", () => s3.fGetObject(B, "k", "file.txt").then(() => md5(fs.readFileSync("file.txt"))));
  await call("fPutObject", () => s3.fPutObject(B, "file", "file.txt"));
  await call("copyObject by name", () => s3.copyObject(B, "copy", `/${B}/k`));
  await call("copyObject result", () => s3.copyObject(source("k"), destination("copy")));
  await call("copyObject onto itself", () => s3.copyObject(B, "k", `/${B}/k`));
  await call("copyObject wrong ETag", () => s3.copyObject(source("k", { MatchETag: "0" }), destination("copy")));
  await call("copyObject replacing", async () => {
    await s3.copyObject(source("k"), destination("copy", { MetadataDirective: "REPLACE", UserMetadata: { a: "b" }, UserTags: { c: "d" } }));
    return [await s3.statObject(B, "copy"), await s3.getObjectTagging(B, "copy")];
  });
  await call("setObjectTagging", () => s3.setObjectTagging(B, "k", { kind: "a b" }).then(() => s3.getObjectTagging(B, "k")));
  await call("removeObjectTagging", () => s3.removeObjectTagging(B, "k").then(() => s3.getObjectTagging(B, "k")));
  for (const recursive of [false, true]) {
    await call(`listObjects ${recursive}`, () => s3.listObjects(B, "", recursive).toArray());
    await call(`listObjectsV2 ${recursive}`, () => s3.listObjectsV2(B, "", recursive, "bare").toArray());
  }
  await call("listObjectsV2WithMetadata", () => s3.extensions.listObjectsV2WithMetadata(B, "007", true).toArray());
  await call("removeObject missing", () => s3.removeObject(B, "missing"));
  await call("removeObjects", () => s3.removeObjects(B, ["copy", "missing"]));
  await call("removeObject forced", () => s3.removeObject(B, "dir/", { forceDelete: true }));
  await call("removeBucket not empty", () => s3.removeBucket(B));
}

async function presigned() {
  const fetched = async (url, request) => {
    const response = await fetch(await url, request);
    return [response.status, response.headers.get("etag"), response.headers.get("content-disposition"), await response.text()];
  };
  await call("presignedPutObject", () => fetched(s3.presignedPutObject(B, "a b+c", 600), { method: "PUT", body: "x" }));
  const disposition = { "response-content-disposition": 'attachment; filename="a b.txt"' };
  await call("presignedGetObject", () => fetched(s3.presignedGetObject(B, "a b+c", 600, disposition)));
  await call("presignedUrl", () => fetched(s3.presignedUrl("DELETE", B, "a b+c", 600), { method: "DELETE" }));
  await call("presignedPostPolicy", async () => {
    const [policy, body] = [s3.newPostPolicy(), new FormData()];
    policy.setBucket(B);
    policy.setKey("form");
    policy.setContentType("text/plain");
    policy.setContentLengthRange(1, 10);
    policy.setUserMetaData({ colour: "teal" });
    const { postURL, formData } = await s3.presignedPostPolicy(policy);
    for (const field of [...Object.entries(formData), ["file", new Blob(["x"])]]) body.append(...field);
    return [await fetched(postURL, { method: "POST", body }), await s3.statObject(B, "form")];
  });
}

async function multipart() {
  await call("putObject stream", () => s3.putObject(B, "large", Readable.from(large)));
  await call("putObject empty stream", () => s3.putObject(B, "nothing", Readable.from([])));
  await call("composeObject", () => s3.composeObject(destination("joined"), [source("large"), source("k")]));
  await call("getObject composed", () => read(s3.getObject(B, "joined")));
  for (const key of ["open/a", "open/b"]) await s3.initiateNewMultipartUpload(B, key, {});
  const uploads = async (prefix) => (await s3.listIncompleteUploads(B, prefix, true).toArray()).map(({ key, size }) => [key, size]);
  await call("listIncompleteUploads", () => uploads("open/a"));
  await call("listIncompleteUploads by prefix", () => uploads("open/"));
  await call("putObject resuming", () => s3.putObject(B, "open/a", Readable.from(large)));
  const id = await s3.findUploadId(B, "open/b");
  await call("completeMultipartUpload wrong part", () => s3.completeMultipartUpload(B, "open/b", id, [{ part: 1, etag: md5("") }]));
  await call("removeIncompleteUpload", () => s3.removeIncompleteUpload(B, "open/b").then(() => uploads("open/b")));
  await call("abortMultipartUpload again", () => s3.abortMultipartUpload(B, "open/b", id));
}

async function versions() {
  await call("setObjectLockConfig", () => s3.setObjectLockConfig(LOCKED, { mode: "GOVERNANCE", unit: "Days", validity: 1 }));
  await call("getObjectLockConfig", () => s3.getObjectLockConfig(LOCKED));
  const { versionId } = (await call("putObject locked", () => s3.putObject(LOCKED, "k", "one"))) ?? {};
  await call("putObject stream locked", () => s3.putObject(LOCKED, "large", Readable.from(large)));
  await call("setObjectLockConfig empty", () => s3.setObjectLockConfig(LOCKED, {}).then(() => s3.getObjectLockConfig(LOCKED)));
  const retention = { versionId, mode: "GOVERNANCE", retainUntilDate: "2090-01-01T00:00:00.000Z" };
  await call("putObjectRetention", () => s3.putObjectRetention(LOCKED, "k", retention));
  await call("getObjectRetention", () => s3.getObjectRetention(LOCKED, "k", { versionId }));
  await call("getObjectLegalHold unset", () => s3.getObjectLegalHold(LOCKED, "k", { versionId }));
  for (const status of ["ON", "OFF"]) {
    await call(`setObjectLegalHold ${status}`, () => s3.setObjectLegalHold(LOCKED, "k", { versionId, status }));
    await call(`getObjectLegalHold ${status}`, () => s3.getObjectLegalHold(LOCKED, "k", { versionId }));
  }
  await call("removeObject locked", () => s3.removeObject(LOCKED, "k", { versionId }));
  await call("removeObject marker", () => s3.removeObject(LOCKED, "k").then(() => s3.statObject(LOCKED, "k")));
  await call("getObject version", () => read(s3.getObject(LOCKED, "k", { versionId })));
  const all = (await call("listObjects versions", () => s3.listObjects(LOCKED, "", true, { IncludeVersion: true }).toArray())) ?? [];
  for (const { name, versionId } of all) await s3.removeObject(LOCKED, name, { versionId, governanceBypass: true });
  await call("getObject removed version", () => s3.getObject(LOCKED, "k", { versionId }));
  await call("removeBucket", () => s3.removeBucket(LOCKED));
  for (const Status of ["Enabled", "Suspended"]) {
    await call(`setBucketVersioning ${Status}`, () => s3.setBucketVersioning(B, { Status }).then(() => s3.getBucketVersioning(B)));
    await call(`putObject ${Status}`, () => s3.putObject(B, "k", "two"));
  }
}

buckets().then(objects).then(presigned).then(multipart).then(versions).then(() => process.stdout.write("", () => process.exit()));
