//! Makes access keys, roles and sessions through the API, for other tests.

use serde_json::{Value, json};
use testkit::issuer::{AUDIENCE, Issuer};

use crate::client::{Answer, Client, Request, encode};

pub(crate) const SECRET: &str = "secret-of-a-limited-key";

pub(crate) fn native(client: &Client, method: &str, route: &str, document: &Value) -> Request {
    client.request(method, &format!("/_entangle/v1/{route}")).body(document.to_string())
}

pub(crate) fn parse(answer: &Answer) -> Value {
    serde_json::from_slice(&answer.body).unwrap()
}

pub(crate) fn allow(grant: &str) -> Value {
    json!({ "allow": [grant] })
}

/// An IAM policy of statements given as effect, action and resource.
pub(crate) fn iam(statements: &[(&str, &str, &str)]) -> String {
    let statement = |(effect, action, resource): &(&str, &str, &str)| json!({ "Effect": effect, "Action": action, "Resource": format!("arn:aws:s3:::{resource}") });
    json!({ "Version": "2012-10-17", "Statement": statements.iter().map(statement).collect::<Vec<_>>() }).to_string()
}

/// Adds a key with the secret [`SECRET`].
pub(crate) async fn add_key(admin: &Client, id: &str, rights: Value) -> Client {
    let key = json!({ "access_key": id, "secret_key": SECRET, "rights": rights });
    native(admin, "POST", "keys", &key).send().await.expect_status(201);
    admin.with_credentials(id, SECRET)
}

pub(crate) async fn put_role(admin: &Client, name: &str, role: Value) {
    native(admin, "PUT", &format!("roles/{name}"), &role).send().await.expect_status(200);
}

pub(crate) fn sts(client: &Client, action: &str, parameters: &[(&str, &str)]) -> Request {
    let rest: String = parameters.iter().map(|(name, value)| format!("&{name}={}", encode(value, false))).collect();
    let request = client.post("/").service("sts").header("content-type", "application/x-www-form-urlencoded");
    request.body(format!("Action={action}&Version=2011-06-15{rest}"))
}

pub(crate) fn assume(client: &Client, role: &str, more: &[(&str, &str)]) -> Request {
    let arn = format!("arn:aws:iam::123456789012:role/{role}");
    sts(client, "AssumeRole", &[&[("RoleArn", arn.as_str()), ("RoleSessionName", "job")], more].concat())
}

/// A client of the same node with the credentials in a response of STS.
#[track_caller]
pub(crate) fn session(client: &Client, answer: Answer) -> Client {
    let answer = answer.expect_status(200);
    let client = client.with_credentials(&answer.element("AccessKeyId"), &answer.element("SecretAccessKey"));
    client.with_token(&answer.element("SessionToken"))
}

pub(crate) fn role_of_subjects(issuer: &Issuer) -> Value {
    let trust = json!({ "issuer": issuer.url, "audience": AUDIENCE, "subjects": ["repo:shop/*"] });
    json!({ "rights": allow("write:s3://bkt"), "web_identity": trust })
}

pub(crate) fn role_of_claims(issuer: &Issuer, grant: &str, claims: &Value) -> Value {
    json!({ "rights": allow(grant), "web_identity": { "issuer": issuer.url, "audience": AUDIENCE, "claims": claims } })
}
