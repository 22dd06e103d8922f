//! Invariants of absence, as the `Cargo.toml`s show them (ARCHITECTURE.md lists them).

use toml::{Table, Value};

use super::sources::CORES;
use super::{Finding, Tree};

/// All that a crate without IO may be built from: codecs, hashes, ciphers, signatures; nothing that opens, spawns, draws or tells time.
const ALLOWED_IN_CORES: [&str; 21] = [
    "types",
    "aes",
    "base64",
    "blake3",
    "bytes",
    "crc-fast",
    "ctr",
    "ed25519-dalek",
    "hex",
    "hmac",
    "md-5",
    "minicbor",
    "ml-dsa",
    "sha1",
    "sha2",
    "smallvec",
    "subtle",
    "thiserror",
    "verify",
    "xxhash-rust",
    "zeroize",
];

/// What the driver may use in addition: the cores that it drives, and an atomic pointer for its lock-free readers.
const ALLOWED_IN_DRIVER: [&str; 4] = ["arc-swap", "catalog", "dace", "detector"];

/// What the autopilot may use in addition: an atomic pointer for its counters, and the codec of traces.
const ALLOWED_IN_AUTOPILOT: [&str; 2] = ["arc-swap", "serde"];

/// What the ledger may use in addition: calendar arithmetic. The source check refuses the calls that read the clock.
const ALLOWED_IN_LEDGER: [&str; 1] = ["time"];

/// Crates that do not know each other: only `node` knows them all.
const STRANGERS: [&str; 3] = ["dace", "catalog", "ledger"];

/// Libraries that stay inside certain crates.
const CONFINED: [(&str, &[&str]); 5] = [
    ("s3s", &["s3wire", "access", "s3", "admin", "gateway", "frontend"]),
    ("object_store", &["store"]),
    ("fjall", &["store"]),
    ("lsm-tree", &["store"]),
    ("quinn", &["mesh"]),
];

/// Crates that nothing but development uses.
const DEVELOPMENT: [&str; 6] = ["sim", "bench", "chaos", "linearizability", "testkit", "xtask"];
/// Of these, the one that the binary may use, for `entangle bench`.
const OFFERED: (&str, &str) = ("bench", "entangle");

/// The upper layers, lowest first. No product crate depends on one of them, except those later in this list. So no chain of
/// dependencies leads from a gateway to `node`, or from the request path to `recovery`.
const LAYERS: [&str; 16] = [
    "serving",
    "bodies",
    "s3wire",
    "gateway",
    "replica",
    "node",
    "events",
    "replication",
    "access",
    "s3",
    "admin",
    "frontend",
    "recovery",
    "import",
    "server",
    "entangle",
];

/// Crates, and the lower ones that they may not use: so that both compile side by side, or so that a gateway needs no part of a replica.
const INDEPENDENT: [(&[&str], &[&str]); 6] = [
    (&["bodies", "s3wire", "gateway"], &["catalog", "dace", "driver"]),
    (&["bodies", "replica", "node", "recovery"], &["serving"]),
    (&["replica", "node", "events", "replication", "recovery"], &["s3wire", "gateway"]),
    (&["access", "s3", "admin"], &["gateway"]),
    (&["admin"], &["s3"]),
    (&["recovery"], &["access", "s3", "admin", "frontend"]),
];

pub(super) fn check(tree: &Tree) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (path, text) in tree.ending("Cargo.toml") {
        let Some(name) = crate_name(path) else { continue };
        match text.parse::<Table>() {
            Ok(manifest) => check_crate(path, name, &manifest, &mut findings),
            Err(error) => findings.push(Finding::error(path, 0, format!("cannot be parsed: {error}"))),
        }
    }
    findings
}

/// The folder's name: the crate's name too.
fn crate_name(path: &str) -> Option<&str> {
    path.strip_prefix("crates/")?.strip_suffix("/Cargo.toml")?.rsplit('/').next()
}

fn check_crate(path: &str, name: &str, manifest: &Table, findings: &mut Vec<Finding>) {
    let named = manifest.get("package").and_then(|package| package.get("name")).and_then(Value::as_str);
    if named != Some(name) {
        findings.push(Finding::error(path, 0, "the crate is not named like its folder"));
    }
    let inherits = manifest.get("lints").and_then(|lints| lints.get("workspace")).and_then(Value::as_bool);
    if inherits != Some(true) {
        findings.push(Finding::error(path, 0, "does not take the workspace's lints"));
    }
    let is_core = CORES.contains(&name);
    for (section, dependency) in dependencies(manifest) {
        let is_development = section == "dev-dependencies";
        let mut refuse = |why: String| findings.push(Finding::error(path, 0, why));
        let is_allowed = ALLOWED_IN_CORES.contains(&dependency.as_str())
            || (name == "ledger" && ALLOWED_IN_LEDGER.contains(&dependency.as_str()))
            || (name == "driver" && ALLOWED_IN_DRIVER.contains(&dependency.as_str()))
            || (name == "autopilot" && ALLOWED_IN_AUTOPILOT.contains(&dependency.as_str()));
        if is_core && !is_development && !is_allowed {
            refuse(format!("a crate without IO may not depend on `{dependency}`"));
        }
        if STRANGERS.contains(&name) && STRANGERS.contains(&dependency.as_str()) {
            refuse(format!("`{name}` and `{dependency}` do not know each other"));
        }
        for (library, homes) in CONFINED {
            if dependency == library && !homes.contains(&name) {
                refuse(format!("`{library}` stays inside `{}`", homes.join("`, `")));
            }
        }
        let is_offered = (dependency.as_str(), name) == OFFERED;
        if !is_development && DEVELOPMENT.contains(&dependency.as_str()) && !DEVELOPMENT.contains(&name) && !is_offered
        {
            refuse(format!("`{dependency}` is for development"));
        }
        let layer = |name: &str| LAYERS.iter().position(|layer| *layer == name);
        if !is_development && !DEVELOPMENT.contains(&name) && layer(&dependency) > layer(name) {
            refuse(format!("`{dependency}` is a layer above `{name}`"));
        }
        let is_independent =
            INDEPENDENT.iter().any(|(upper, lower)| upper.contains(&name) && lower.contains(&dependency.as_str()));
        if !is_development && is_independent {
            refuse(format!("`{name}` must compile without `{dependency}`"));
        }
        if is_core && section == "build-dependencies" {
            refuse("a crate without IO has no build script".into());
        }
    }
}

/// Section and package name of every dependency, those of targets included.
fn dependencies(manifest: &Table) -> Vec<(String, String)> {
    let mut found = Vec::new();
    collect(manifest, &mut found);
    for target in manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values) {
        if let Some(target) = target.as_table() {
            collect(target, &mut found);
        }
    }
    found
}

fn collect(table: &Table, found: &mut Vec<(String, String)>) {
    for section in ["dependencies", "dev-dependencies", "build-dependencies"] {
        for (name, value) in table.get(section).and_then(Value::as_table).into_iter().flatten() {
            // A renamed dependency is what it is, not what it is called.
            let package = value.get("package").and_then(Value::as_str).unwrap_or(name);
            found.push((section.to_owned(), package.to_owned()));
        }
    }
}
