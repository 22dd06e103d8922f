//! An access key leaks. The ledger must list all that it has written, and its revocation must last.

use std::time::Duration;

use anyhow::Result;
use client::Credentials;

use super::keys::write_private;
use super::scratch::Scratch;
use crate::product::deployment::ROOT;
use crate::product::deployment::cli::texts;
use crate::product::deployment::console::{Browser, persist};
use crate::product::deployment::s3::{get, once, put};
use crate::product::model::verdict::{Check, Verdict};
use crate::product::plan::Step;
use crate::product::run::Run;

const SECRET: &str = "a-secret-that-leaks";
/// The longest ID of an access key. The names of its sessions are then longer than the ledger keeps.
const ID_LEN_MAX: usize = 128;
/// A member of a cluster stores the key of its environment shortly after it is ready.
const STORED_WITHIN: Duration = Duration::from_millis(1500);

/// Writes with a new key and with each kind of its sessions, and revokes the key. Then tries what could revive them: a
/// restart with the key in the environment, or else enabling the key or adding it again.
pub(super) fn leak(run: &mut Run, step: &Step) -> Result<()> {
    run.meet(step);
    let ((member, group), serial) = (run.member(step), run.model.serial());
    let scratch = Scratch::empty(run, &group, serial)?;
    let (role, is_of_environment) = (format!("borrowed{serial}"), step.get("from") == "environment");
    let key = format!("{:x<1$}", format!("leaked{serial}"), if step.get("name") == "long" { ID_LEN_MAX } else { 0 });
    let grant = format!("--allow write:s3://{}/", scratch.name);
    let add = |run: &mut Run| {
        write_private(run, "secret", SECRET)?;
        run.live.require(&format!("keys add {key} --secret-file ../secret {grant}"))
    };
    run.live.clients.set_secret(&key, SECRET);
    if is_of_environment {
        restart_with(run, &key)?;
        run.live.wait(|live| {
            let is_stored = texts(&live.document("keys")?["keys"], "access_key").contains(&key);
            Ok(Check::Outcome.that(is_stored, "the key of the environment is not stored", &key))
        })??;
        // Unlike the start, a command waits until all groups have the key.
        run.live.require(&format!("keys enable {key}"))?;
    } else {
        add(run)?;
    }
    run.live.require(&format!("roles add {role} {grant} --trust-key {key}"))?;
    let sessions = [format!("own{serial}"), format!("of-role{serial}")];
    for (actor, role) in sessions.iter().zip([None, Some(role.as_str())]) {
        let credentials = run.live.assume_role(&Credentials::new(&key, SECRET), role, actor)?;
        run.live.clients.set_credentials(actor, credentials);
    }
    let mut browser = Browser::new(&run.live, member);
    persist(&mut run.live, || browser.sign_in(&key, SECRET))?;
    let actors = [&key, &sessions[0], &sessions[1]];
    write_and_search(run, &scratch, &actors, &browser)?;

    let how = step.get("how");
    write_private(run, "secret", "the-secret-after-the-leak")?;
    let flags = if how == "rotate" { "--grace 0s --secret-file ../secret" } else { "" };
    run.live.require(&format!("keys {how} {key} {flags}"))?;
    // The sessions send nothing meanwhile, so no node can end them on first sight.
    if is_of_environment {
        restart_with(run, &key)?;
        std::thread::sleep(STORED_WITHIN);
        check_refused(run, &scratch, &actors, "a restart revives a revoked key")?;
    } else {
        check_refused(run, &scratch, &actors[..1], "a revoked key works")?;
        match how {
            "disable" => _ = run.live.require(&format!("keys enable {key}"))?,
            "rotate" => {}
            _ => _ = add(run)?,
        }
        check_refused(run, &scratch, &actors[1..], "a session returns with its key")?;
    }
    let reply = persist(&mut run.live, || browser.send("GET", &format!("api?/{}", scratch.name), ""))?;
    run.note(&key, Check::Access.that(reply.status == 401, "a console session returns with its key", reply.head));

    run.live.require(&format!("roles remove {role}"))?;
    if texts(&run.live.document("keys")?["keys"], "access_key").contains(&key) {
        run.live.require(&format!("keys remove {key}"))?;
    }
    run.operated.insert(step.kind.name);
    scratch.finish(run, "")
}

/// The first actor is the key. A search of the ledger for that key must find the write of each actor and of the browser.
fn write_and_search(run: &mut Run, scratch: &Scratch, actors: &[&String], browser: &Browser) -> Result<()> {
    for actor in actors {
        let reply = run.live.send(actor, &once(put(&scratch.path(actor), "")))?;
        Verdict::Accept.check("a write with new credentials", reply.is_ok(), (actor, reply))?;
    }
    let reply = persist(&mut run.live, || browser.send("PUT", &format!("api?/{}", scratch.path("console")), ""))?;
    Verdict::Accept.check("a write in the console", reply.status == 200, reply.head)?;
    let (written, line) =
        (run.live.objects(&scratch.name)?, format!("ledger log --bucket {} --principal {}", scratch.name, actors[0]));
    let found = run.live.wait(|live| {
        let listed = texts(&live.require(&line)?["entries"], "key");
        let missed = Vec::from_iter(written.keys().filter(|key| !listed.contains(key)));
        Ok(Check::Record.that(missed.is_empty(), "a search for a key misses its writes", missed))
    })?;
    run.note(actors[0], found);
    Ok(())
}

fn check_refused(run: &mut Run, scratch: &Scratch, actors: &[&String], otherwise: &str) -> Result<()> {
    for actor in actors {
        // Requests go to each node in turn, also to the gateway.
        for _ in 0..=run.live.members.len() {
            let reply = run.live.send(actor, &get(&scratch.name))?;
            run.note(actor, Check::Access.that(!reply.is_ok(), otherwise, reply));
        }
    }
    Ok(())
}

/// Restarts a member of the root with the key in its environment. Its commands and later starts keep the administrator's.
fn restart_with(run: &mut Run, key: &str) -> Result<()> {
    let member = run.live.serving_in(ROOT)?;
    let environment = run.live.members[member].node.environment();
    let settings = environment.clone();
    environment.extend([("ENTANGLE_ACCESS_KEY", key.to_owned()), ("ENTANGLE_SECRET_KEY", SECRET.to_owned())]);
    run.live.restart(member)?;
    *run.live.members[member].node.environment() = settings;
    run.live.await_ready()
}
