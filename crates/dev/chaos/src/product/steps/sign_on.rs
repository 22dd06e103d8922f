//! A person signs in to the console of a member through an OpenID provider.

use anyhow::{Context as _, Result};
use serde_json::json;
use testkit::issuer::{AUDIENCE, Issuer};

use super::operate::{conclude, operate};
use crate::product::deployment::console::{Browser, SIGNING_KEY, persist};
use crate::product::deployment::s3::content;
use crate::product::model::access::{PERSON, PERSON_PREFIX, Route};
use crate::product::model::object::Encryption;
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

const ADDRESS: &str = "person@example.org";

/// If the plan uses the console, starts a provider, and gives all later nodes a console that trusts it.
pub(super) fn set_up(run: &mut Run) {
    if run.queue.iter().any(|(_, step)| matches!(step.kind.name, "sign-in" | "leak-key")) {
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
    let mut browser = Browser::new(&run.live, member);
    let is_admitted = persist(&mut run.live, || browser.sign_on(issuer, json!({ "groups": [team] })))?;
    Verdict::Accept.check("a sign-in", is_admitted, &team)?;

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
    let mut list =
        || persist(&mut run.live, || browser.send("GET", &format!("api?/{name}?prefix={PERSON_PREFIX}"), ""));
    // A member may learn of the change only while it orders the first read. It refuses that read, and signs out at the next.
    let (first, next) = (list()?, list()?);
    run.note(
        &name,
        Check::Access.that(first.status >= 400, "a person reads after the role's trust ended", &first.head),
    );
    conclude(run, step, &ran, Verdict::Accept, next.status == 401);
    try_addresses(run, issuer, member)
}

/// A role that trusts an email address must admit it only if the provider has verified it, whichever claim repeats it.
fn try_addresses(run: &mut Run, issuer: &Issuer, member: usize) -> Result<()> {
    let trust = format!("--allow read:s3://main/ --issuer {} --audience {AUDIENCE}", issuer.url);
    for claim in ["email", "preferred_username"] {
        run.live.require(&format!("roles add addressed {trust} --claim {claim}={ADDRESS}"))?;
        for is_verified in [false, true] {
            let claims = json!({ "email": ADDRESS, "preferred_username": ADDRESS, "email_verified": is_verified });
            let mut browser = Browser::new(&run.live, member);
            let is_admitted = persist(&mut run.live, || browser.sign_on(issuer, claims.clone()))?;
            run.note(claim, Verdict::allowed_if(is_verified).check("a sign-in by address", is_admitted, claims));
        }
    }
    run.live.require("roles remove addressed").map(drop)
}
