//! Sessions of STS. `client` signs only for S3, so these requests are signed here.

use std::time::SystemTime;

use anyhow::{Context as _, Result};
use aws_lc_rs::{digest, hmac};
use client::xml::Element;
use client::{Credentials, Request};
use http::Method;

use super::Deployment;
use super::s3::Headers as _;
use crate::product::model::access::ANONYMOUS;
use crate::product::model::verdict::Verdict;

impl Deployment {
    /// Starts a session of a role or, without one, of the key itself.
    pub(crate) fn assume_role(&mut self, key: &Credentials, role: Option<&str>, name: &str) -> Result<Credentials> {
        let role = role.map(|role| format!("&RoleArn=arn:aws:iam::123456789012:role/{role}")).unwrap_or_default();
        let form = format!("Action=AssumeRole&Version=2011-06-15&RoleSessionName={name}{role}");
        let member = self.any_member();
        let request = signed(key, self.members[member].node.endpoint().trim_start_matches("http://"), form);
        let reply = self.send_to(Some(member), ANONYMOUS, &request)?;
        Verdict::Accept.check("AssumeRole", reply.is_ok(), &reply)?;
        let root = Element::parse(&reply.body)?;
        let found = root.child("AssumeRoleResult").and_then(|result| result.child("Credentials"));
        let found = found.context("AssumeRole returns no credentials")?;
        let credentials = Credentials::new(found.required("AccessKeyId")?, found.required("SecretAccessKey")?);
        Ok(credentials.with_session_token(found.required("SessionToken")?))
    }
}

fn signed(key: &Credentials, host: &str, form: String) -> Request {
    let hash = |text: &str| hex::encode(digest::digest(&digest::SHA256, text.as_bytes()));
    let time = humantime::format_rfc3339_seconds(SystemTime::now()).to_string().replace(['-', ':'], "");
    let scope = format!("{time:.8}/us-east-1/sts/aws4_request");
    let canonical = format!("POST\n/\n\nhost:{host}\nx-amz-date:{time}\n\nhost;x-amz-date\n{}", hash(&form));
    let text = format!("AWS4-HMAC-SHA256\n{time}\n{scope}\n{}", hash(&canonical));
    let secret = format!("AWS4{}", key.secret_key()).into_bytes();
    let signature = scope.split('/').chain([text.as_str()]).fold(secret, |secret, part| {
        hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &secret), part.as_bytes()).as_ref().to_vec()
    });
    let fields = format!("{}/{scope}, SignedHeaders=host;x-amz-date", key.access_key());
    Request::new(Method::POST, "/")
        .with("authorization", &format!("AWS4-HMAC-SHA256 Credential={fields}, Signature={}", hex::encode(signature)))
        .with("content-type", "application/x-www-form-urlencoded")
        .with("x-amz-date", &time)
        .body(form)
}
