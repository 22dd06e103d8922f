//! A browser at the console of a member.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value as Json, json};
use testkit::issuer::Issuer;

use super::Deployment;
use crate::product::model::access::PERSON;
use crate::product::model::verdict::Check;

/// The ID of the provider's signing key.
pub(crate) const SIGNING_KEY: u8 = 1;
const TIMEOUT: Duration = Duration::from_secs(15);

/// Repeats an attempt until its response is definite.
pub(crate) fn persist<T>(live: &mut Deployment, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut found = None;
    live.wait(|_| {
        let failed = |error| Check::Recovery.violation("the console keeps failing", format!("{error:#}"));
        Ok(attempt().map(|value| found = Some(value)).map_err(failed))
    })??;
    found.context("no attempt has succeeded")
}

pub(crate) struct Browser {
    port: u16,
    /// The header lines that prove the session.
    session: String,
}

pub(crate) struct Reply {
    pub(crate) status: u16,
    pub(crate) head: String,
    pub(crate) body: Vec<u8>,
}

impl Browser {
    pub(crate) fn new(live: &Deployment, member: usize) -> Self {
        Self { port: live.members[member].node.admin_port, session: String::new() }
    }

    /// Signs in through the provider. Returns whether the console admits a person with these claims.
    pub(crate) fn sign_on(&mut self, issuer: &Issuer, mut claims: Json) -> Result<bool> {
        let begun = self.send("POST", "sign-on/begin", "")?.json()?;
        let url = begun["url"].as_str().unwrap_or_default();
        let parameter = |name: &str| url.split('&').find_map(|pair| pair.strip_prefix(name));
        (claims["sub"], claims["nonce"]) = (json!(PERSON), json!(parameter("nonce=")));
        *issuer.fields.lock() = json!({ "id_token": issuer.token(("EdDSA", SIGNING_KEY, SIGNING_KEY), &claims) });
        let callback = json!({ "ticket": begun["ticket"], "state": parameter("state="), "code": "code" });
        let reply = self.send("POST", "sign-on/finish", &callback.to_string())?;
        if reply.status == 403 { Ok(false) } else { self.keep_session(&reply).map(|()| true) }
    }

    pub(crate) fn sign_in(&mut self, access_key: &str, secret: &str) -> Result<()> {
        let login = json!({ "access_key": access_key, "secret_key": secret });
        self.keep_session(&self.send("POST", "session", &login.to_string())?)
    }

    /// Fails unless the response is definite. The console's targets are in the query, which `client` would encode.
    pub(crate) fn send(&self, method: &str, target: &str, body: &str) -> Result<Reply> {
        let (host, len) = (format!("127.0.0.1:{}", self.port), body.len());
        let headers = format!("host: {host}\r\norigin: http://{host}\r\ncontent-length: {len}\r\n{}", self.session);
        let (mut stream, mut bytes) = (TcpStream::connect((Ipv4Addr::LOCALHOST, self.port))?, Vec::new());
        stream.set_read_timeout(Some(TIMEOUT))?;
        stream.write_all(format!("{method} /console/{target} HTTP/1.0\r\n{headers}\r\n{body}").as_bytes())?;
        stream.read_to_end(&mut bytes)?;
        let end = bytes.windows(4).position(|four| four == b"\r\n\r\n").context("no response")?;
        let (head, body) = (String::from_utf8_lossy(&bytes[..end]).into_owned(), bytes.split_off(end + 4));
        let status = header(&head, "x-console-status").or(head.split(' ').nth(1)).context("no status")?.parse()?;
        let is_complete = header(&head, "content-length").is_none_or(|len| len == body.len().to_string());
        ensure!(status < 500 && is_complete, "{head}");
        Ok(Reply { status, head, body })
    }

    fn keep_session(&mut self, reply: &Reply) -> Result<()> {
        let (session, cookie) = (reply.json()?, header(&reply.head, "set-cookie").context("no cookie")?);
        let token = session["csrf_token"].as_str().context("no CSRF token")?;
        self.session = format!("cookie: {}\r\nx-csrf-token: {token}\r\n", cookie.split(';').next().unwrap_or(cookie));
        Ok(())
    }
}

impl Reply {
    fn json(&self) -> Result<Json> {
        ensure!(self.status == 200, "{} {}", self.status, String::from_utf8_lossy(&self.body));
        Ok(serde_json::from_slice(&self.body)?)
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines()
        .find_map(|line| line.split_once(": ").filter(|(sent, _)| sent.eq_ignore_ascii_case(name)))
        .map(|(_, value)| value)
}
