// The commands and the code that connect common S3 clients. Every value stays text, whatever characters it has.

/**
 * @typedef {object} Connection
 * @property {string} endpoint
 * @property {string} region
 * @property {string} accessKey
 * @property {string} secretKey
 * @property {string} bucket Empty to list the buckets.
 * @property {string} prefix
 * @property {string} ca The name of the CA's file in the working directory; empty if the system trusts the endpoint.
 */

/**
 * Throws if a value has a control character, which a terminal would act on even inside quotes.
 * @param {Connection} connection
 * @returns {[client: string, text: string][]}
 */
export function snippetsFor(connection) {
  if (/[\p{Cc}\p{Zl}\p{Zp}\u202a-\u202e\u2066-\u2069]/u.test(Object.values(connection).join())) {
    throw new Error("A name has a control character, which cannot be pasted safely. Use a shorter prefix.");
  }
  return [
    ["AWS CLI", awsCli(connection)],
    ["rclone", rclone(connection)],
    ["boto3", boto3(connection)],
  ];
}

/**
 * Debian 12's AWS CLI ignores `AWS_ENDPOINT_URL`, and would ask Amazon without the flag.
 * @param {Connection} connection
 */
const awsCli = ({ endpoint, region, accessKey, secretKey, bucket, prefix, ca }) =>
  lines(
    `export AWS_ENDPOINT_URL=${shell(endpoint)} AWS_DEFAULT_REGION=${shell(region)}`,
    `export AWS_ACCESS_KEY_ID=${shell(accessKey)} AWS_SECRET_ACCESS_KEY=${shell(secretKey)}`,
    ca && `export AWS_CA_BUNDLE="$PWD"/${shell(ca)}`,
    "unset AWS_SESSION_TOKEN",
    `aws --endpoint-url "$AWS_ENDPOINT_URL" s3 ls${bucket && ` ${shell(`s3://${bucket}/${prefix}`)}`}`,
  );

/**
 * Without `no_check_bucket`, rclone sends CreateBucket before an upload, which a `write` grant does not allow. Debian 12's
 * rclone refuses to start while `AWS_CA_BUNDLE` is set. It also ignores `override.ca_cert`, with which newer releases
 * trust the CA in every shell.
 * @param {Connection} connection
 */
const rclone = ({ endpoint, region, accessKey, secretKey, bucket, prefix, ca }) =>
  lines(
    "rclone config create entangle s3 provider=Other no_check_bucket=true \\",
    `  endpoint=${shell(endpoint)} region=${shell(region)} \\`,
    ca && `  override.ca_cert="$PWD"/${shell(ca)} \\`,
    `  access_key_id=${shell(accessKey)} secret_access_key=${shell(secretKey)} >/dev/null`,
    ca && "unset AWS_CA_BUNDLE",
    ca && `export RCLONE_CA_CERT="$PWD"/${shell(ca)}`,
    `rclone lsf ${shell(`entangle:${bucket && `${bucket}/${prefix}`}`)}`,
  );

/** @param {Connection} connection */
const boto3 = ({ endpoint, region, accessKey, secretKey, bucket, prefix, ca }) =>
  lines(
    "import boto3",
    "s3 = boto3.client(",
    '    "s3",',
    `    endpoint_url=${python(endpoint)},`,
    `    region_name=${python(region)},`,
    `    aws_access_key_id=${python(accessKey)},`,
    `    aws_secret_access_key=${python(secretKey)},`,
    ca && `    verify=${python(ca)},`,
    ")",
    bucket
      ? `page = s3.list_objects_v2(Bucket=${python(bucket)}${prefix && `, Prefix=${python(prefix)}`})`
      : "page = s3.list_buckets()",
    bucket
      ? 'print([item["Key"] for item in page.get("Contents", [])])'
      : 'print([bucket["Name"] for bucket in page["Buckets"]])',
  );

/** @param {string[]} all */
const lines = (...all) => all.filter(Boolean).join("\n");

/**
 * One word of a shell. Backslashes stand outside the quotes, because fish interprets them inside.
 * @param {string} text
 */
const shell = (text) => (/^[\w@:,./+-]+$/.test(text) ? text : `'${text.replace(/['\\]/g, "'\\$&'")}'`);

/**
 * A Python string. It also escapes what a shell would expand, in case the code is pasted into one.
 * @param {string} text
 */
const python = (text) => `"${text.replace(/["'\\$`!]/g, (char) => `\\x${char.charCodeAt(0).toString(16)}`)}"`;
