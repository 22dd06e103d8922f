//! A person signs in to the console of a member through an OpenID provider.

use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use serde_json::{Value as Json, json};
use testkit::issuer::{AUDIENCE, Issuer};

use super::operate::{conclude, operate};
use crate::product::deployment::Deployment;
use crate::product::deployment::s3::content;
use crate::product::model::access::{PERSON, PERSON_PREFIX, Route};
use crate::product::model::object::Encryption;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

/// The ID of the provider's signing key.
const SIGNING_KEY: u8 = 1;
const TIMEOUT: Duration = Duration::from_secs(15);

/// If the plan has a sign-in, starts a provider, and gives all later nodes a console that trusts it.
pub(super) fn set_up(run: &mut Run) {
    if run.queue.iter().any(|(_, step)| step.kind.name == "sign-in") {
        let issuer = run.live.host.runtime.block_on(Issuer::start(&[SIGNING_KEY]));
        (run.live.make.issuer, run.memory.issuer) = (Some(issuer.url.clone()), Some(issuer));
    }
}

/// Signs in, reads the bucket, and tries what the role does not allow. Then the role's trust ends, and with it the session.
pub(super) fn visit(run: &mut Run, step: &Step) -> Result<()> {
    let issuer = &run.memory.issuer.clone().context("no provider runs")?;
    let (name, team) = (run.bucket(step.get("bucket")), format!("team{}", run.model.serial()));
    let trust = |team: &str| {
        let grant = format!("--allow read:s3://{name}/{PERSON_PREFIX}");
        format!("roles add people {grant} --issuer {} --audience {AUDIENCE} --claim groups={team}", issuer.url)
    };
    run.live.require(&trust(&team))?;
    let member = run.live.any_member();
    let mut browser = Browser { port: run.live.members[member].node.admin_port, session: String::new() };
    persist(&mut run.live, || browser.sign_in(issuer, &team))?;

    let (bucket, outage) = (run.model.buckets[&name].clone(), run.live.outage());
    run.live.end_outage();
    let objects = bucket.objects.keys().filter_map(|key| Some((key, bucket.current(key)?)));
    for (key, version) in objects.filter(|(_, version)| version.encryption != Encryption::Customer) {
        let reply = persist(&mut run.live, || browser.send("GET", &format!("api?/{name}/{key}"), ""))?;
        let (is_served, is_whole) = (reply.status == 200, version.size.is_some_and(|size| content(size) == reply.body));
        let verdict = run.model.may_read(PERSON, &name, key, version, Route::Current);
        run.note(key, verdict.check("GET in the console", is_served, &reply.head));
        run.note(key, Check::Durability.that(!is_served || is_whole, "the console returns other bytes", &reply.head));
    }
    for (method, path) in [("PUT", format!("{name}/{PERSON_PREFIX}new")), ("GET", "_entangle/v1/keys".to_owned())] {
        let reply = persist(&mut run.live, || browser.send(method, &format!("api?/{path}"), ""))?;
        run.note(&path, Check::Access.that(reply.status == 403, "a person exceeds the role", reply.head));
    }

    outage.map_or(Ok(()), |outage| run.live.begin_outage(outage))?;
    let line = if step.has("remove") { "roles remove people".to_owned() } else { trust("others") };
    let ran = operate(run, step, &line)?;
    let reply = persist(&mut run.live, || browser.send("GET", &format!("api?/{name}?prefix={PERSON_PREFIX}"), ""))?;
    conclude(run, step, &ran, Verdict::Accept, reply.status == 401);
    Ok(())
}

/// Repeats an attempt until its response is definite.
fn persist<T>(live: &mut Deployment, mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let mut found = None;
    live.wait(|_| {
        let failed = |error| Check::Recovery.violation("the console keeps failing", format!("{error:#}"));
        Ok(attempt().map(|value| found = Some(value)).map_err(failed))
    })??;
    found.context("no attempt has succeeded")
}

struct Browser {
    port: u16,
    /// The header lines that prove the session.
    session: String,
}

struct Reply {
    status: u16,
    head: String,
    body: Vec<u8>,
}

impl Browser {
    fn sign_in(&mut self, issuer: &Issuer, team: &str) -> Result<()> {
        let begun = self.send("POST", "sign-on/begin", "")?.json()?;
        let url = begun["url"].as_str().unwrap_or_default();
        let parameter = |name: &str| url.split('&').find_map(|pair| pair.strip_prefix(name));
        let claims = json!({ "sub": PERSON, "groups": [team], "nonce": parameter("nonce=") });
        *issuer.fields.lock() = json!({ "id_token": issuer.token(("EdDSA", SIGNING_KEY, SIGNING_KEY), &claims) });
        let callback = json!({ "ticket": begun["ticket"], "state": parameter("state="), "code": "code" });
        let reply = self.send("POST", "sign-on/finish", &callback.to_string())?;
        let (session, cookie) = (reply.json()?, header(&reply.head, "set-cookie").context("no cookie")?);
        let token = session["csrf_token"].as_str().context("no CSRF token")?;
        self.session = format!("cookie: {}\r\nx-csrf-token: {token}\r\n", cookie.split(';').next().unwrap_or(cookie));
        Ok(())
    }

    /// Fails unless the response is definite. The console's targets are in the query, which `client` would encode.
    fn send(&self, method: &str, target: &str, body: &str) -> Result<Reply> {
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
}

impl Reply {
    fn json(&self) -> Result<Json> {
        ensure!(self.status == 200, "{} {}", self.status, String::from_utf8_lossy(&self.body));
        Ok(serde_json::from_slice(&self.body)?)
    }
}

fn header<'a>(head: &'a str, name: &str) -> Option<&'a str> {
    head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "))
}
