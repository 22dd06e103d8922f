//! The workspace is tidy, and every check refuses what it is there to refuse.
#![allow(clippy::unwrap_used)]

use xtask::tidy::{Tree, check, workspace_root};

#[test]
fn the_workspace_is_tidy() {
    let tree = Tree::read(&workspace_root()).unwrap();
    assert!(tree.files.len() > 50, "only {} files were read", tree.files.len());
    let errors: Vec<String> =
        check(&tree).iter().filter(|finding| finding.is_error()).map(ToString::to_string).collect();
    assert!(errors.is_empty(), "\n{}\n", errors.join("\n"));
}

/// A tree in which nothing is wrong.
fn tidy_tree() -> Tree {
    let commands = "cargo run -- demo\n    cargo test\n";
    let manifest = "[package]\nname = \"dace\"\n[lints]\nworkspace = true\n[dependencies]\nbytes = \"1\"\n";
    let files = [
        (".ci/run", commands),
        (".ci/long", commands),
        ("Cargo.lock", "source = \"registry+https://github.com/rust-lang/crates.io-index\"\n"),
        ("README.md", commands),
        ("crates/cores/dace/Cargo.toml", manifest),
        ("crates/cores/dace/src/lib.rs", "//! A core.\n"),
        ("docs/internals/formats.md", "[journal](formats/journal.md)\n"),
        ("docs/internals/formats/journal.md", "See https://example.org/work/journal.\n"),
    ];
    Tree { files: files.map(|(path, text)| (path.to_owned(), text.to_owned())).to_vec() }
}

/// The errors after a file was put into the tidy tree.
fn errors_with(path: &str, text: &str) -> Vec<String> {
    let mut tree = tidy_tree();
    tree.files.retain(|(name, _)| name != path);
    tree.files.push((path.to_owned(), text.to_owned()));
    check(&tree).iter().filter(|finding| finding.is_error()).map(ToString::to_string).collect()
}

fn assert_refused(path: &str, text: &str, because: &str) {
    let errors = errors_with(path, text);
    assert!(errors.len() == 1 && errors[0].contains(because), "{because:?} expected, got {errors:?}");
}

fn manifest_of(name: &str, rest: &str) -> String {
    format!("[package]\nname = \"{name}\"\n[lints]\nworkspace = true\n{rest}")
}

#[test]
fn a_tidy_tree_passes() {
    assert_eq!(check(&tidy_tree()), []);
}

#[test]
fn a_background_task_outside_the_job_runner_is_refused() {
    let (job, source) =
        ("crates/replica/node/src/jobs/a.rs", |code: &str| format!("//! A job.\nfn spawn() {{ {code}; }}\n"));
    for code in ["tokio::spawn(f)", "runtime.spawn(f)", "std::thread::spawn(f)", "use tokio::{select, spawn}"] {
        assert_refused(job, &source(code), "jobs::runner");
        assert_refused("crates/replica/node/src/api/a.rs", &source(code), "jobs::runner");
        assert!(errors_with("crates/replica/node/src/jobs/runner.rs", &source(code)).is_empty());
    }
    assert_refused(job, &source("JoinSet::spawn(tasks, f)"), "jobs::runner");
    for other in ["crates/replica/kms/src/a.rs", "crates/requests/admin/src/a.rs"] {
        assert_refused(other, &source("tokio::spawn(f)"), "jobs::runner");
    }
    let server = "crates/program/server/src/a.rs";
    assert_refused(server, &source("tasks.spawn(f)"), "run_job");
    assert!(errors_with(server, &source("tasks.spawn(node.run_job(name, f))")).is_empty());
    assert_refused(job, &source("tokio::task::spawn_blocking(f)"), "lifetime::blocking");
    assert!(errors_with(job, &source("repair::spawn(group); mod tests { tokio::spawn(f) }")).is_empty());
}

#[test]
fn long_files_are_refused() {
    let lines = |count: usize| format!("//! Long.\n{}", "\n".repeat(count - 1));
    assert_refused("crates/cores/dace/src/a.rs", &lines(1001), "1001 lines");
    assert!(errors_with("crates/cores/dace/src/a.rs", &lines(1000)).is_empty());
}

#[test]
fn sources_without_a_first_word_are_refused() {
    assert_refused("crates/cores/dace/src/a.rs", "fn main() {}\n", "does not begin with `//!`");
}

#[test]
fn what_was_left_behind_is_refused() {
    let debug = concat!("//! A.\nfn a() { dbg", "!(1); }\n");
    assert_refused("crates/replica/node/src/host/a.rs", debug, "debugging macro");
    let task = concat!("//! A.\n// TO", "DO: later\n");
    assert_refused("crates/replica/node/src/host/a.rs", task, "needs its reason");
    let reasoned = concat!("//! A.\n// TO", "DO(issue 3: needs peers): later\n");
    assert!(errors_with("crates/replica/node/src/host/a.rs", reasoned).is_empty());
}

#[test]
fn a_core_that_reads_a_clock_is_refused() {
    assert_refused("crates/cores/dace/src/a.rs", "//! A.\nuse std::time::SystemTime;\n", "a core does not name");
    assert!(errors_with("crates/cores/dace/src/a.rs", "//! A.\n// unlike std::fs\n").is_empty());
    assert!(errors_with("crates/replica/node/src/host/a.rs", "//! A.\nuse std::time::SystemTime;\n").is_empty());
}

#[test]
fn dependencies_that_must_be_absent_are_refused() {
    let cases = [
        ("dace", "[dependencies]\ntokio = \"1\"\n", "may not depend on `tokio`"),
        ("types", "[target.'cfg(unix)'.dependencies]\nlibc = \"1\"\n", "may not depend on `libc`"),
        ("dace", "[dependencies]\nbytes = { package = \"rand\", version = \"1\" }\n", "may not depend on `rand`"),
        ("ledger", "[dev-dependencies]\ncatalog.workspace = true\n", "do not know each other"),
        ("node", "[dependencies]\ns3s = \"0.14\"\n", "stays inside `s3wire`"),
        ("gateway", "[dependencies]\nobject_store = \"0.14\"\n", "stays inside `store`"),
        ("node", "[dependencies]\nfjall = \"3\"\n", "stays inside `store`"),
        ("node", "[dependencies]\nsim.workspace = true\n", "is for development"),
        ("entangle", "[dependencies]\nchaos.workspace = true\n", "is for development"),
        ("server", "[dependencies]\nbench.workspace = true\n", "is for development"),
        ("gateway", "[dependencies]\nserver.workspace = true\n", "is a layer above"),
        ("admin", "[dependencies]\ns3.workspace = true\n", "must compile without"),
        ("client", "[dependencies]\nnode.workspace = true\n", "is a layer above"),
        ("gateway", "[dependencies]\nnode.workspace = true\n", "is a layer above"),
        ("s3wire", "[dependencies]\nevents.workspace = true\n", "is a layer above"),
        ("bodies", "[dependencies]\nnode.workspace = true\n", "is a layer above"),
        ("admin", "[dependencies]\nrecovery.workspace = true\n", "is a layer above"),
        ("bodies", "[dependencies]\ndace.workspace = true\n", "must compile without"),
        ("node", "[dependencies]\ns3wire.workspace = true\n", "must compile without"),
    ];
    for (name, rest, because) in cases {
        assert_refused(&format!("crates/{name}/Cargo.toml"), &manifest_of(name, rest), because);
    }
    let allowed = [
        ("dace", "[dev-dependencies]\nproptest = \"1\"\n"),
        ("gateway", "[dependencies]\ns3s = \"0.14\"\n"),
        ("server", "[dependencies]\ngateway.workspace = true\n"),
        ("chaos", "[dependencies]\nbench.workspace = true\n"),
        ("entangle", "[dependencies]\nbench.workspace = true\n"),
    ];
    for (name, rest) in allowed {
        let errors = errors_with(&format!("crates/{name}/Cargo.toml"), &manifest_of(name, rest));
        assert!(errors.is_empty(), "{errors:?}");
    }
}

#[test]
fn a_manifest_without_the_lints_or_with_another_name_is_refused() {
    assert_refused("crates/replica/node/Cargo.toml", "[package]\nname = \"node\"\n", "workspace's lints");
    assert_refused("crates/replica/node/Cargo.toml", &manifest_of("knot", ""), "not named like its folder");
}

#[test]
fn machine_paths_and_other_sources_are_refused() {
    assert_refused("notes.md", concat!("see /", "work/x"), "path of one machine");
    assert_refused("a.sh", concat!("cd \"/", "root/x\""), "path of one machine");
    assert!(errors_with("notes.md", "see target/work/x and https://example.org/root/x").is_empty());
    assert_refused("a.sh", concat!("pip install --index", "-url x"), "package source");
    assert_refused("Cargo.lock", "source = \"git+https://example.org/x\"\n", "does not come from crates.io");
}

#[test]
fn dead_links_and_unlisted_formats_are_refused() {
    assert_refused("notes.md", "[x](docs/nothing.md)", "which does not exist");
    assert_refused("docs/notes.md", "[x](../crates/knot)", "which does not exist");
    let alive =
        "[x](../crates/cores/dace/src/lib.rs#L1) [y](internals/formats) [z](https://example.org) [w](#here)\n# Here";
    assert!(errors_with("docs/notes.md", alive).is_empty());
    assert_refused("docs/internals/formats/vault.md", "chunks", "does not list it");
}

#[test]
fn tests_that_are_named_must_be_there() {
    let table =
        |tests: &str| format!("| what | shown by |\n| --- | --- |\n| it works | {tests} |\n\n| a | b |\n| c | d |\n");
    let all = table("`a::it_works`, `b.check_it`, `tests/b.py`");
    let mut tree = tidy_tree();
    for (path, text) in [
        ("crates/cores/dace/tests/a.rs", "//! A.\n#[test]\nfn it_works() {}\n"),
        ("tests/b.py", "def check_it(s3):\n"),
        ("docs/s3.md", all.as_str()),
    ] {
        tree.files.push((path.to_owned(), text.to_owned()));
    }
    assert_eq!(check(&tree), []);
    assert_refused("docs/s3.md", &table("`a::it_works`"), "no test a::it_works");
    assert_refused("docs/s3.md", &table("`tests/b.py`"), "no test tests/b.py");
    assert_refused("docs/s3.md", &table("everybody"), "nothing shows this");
}

#[test]
fn the_readme_and_the_pipeline_give_the_same_commands() {
    assert_refused("README.md", "cargo run -- demo\ncargo test --quiet\n", "`cargo test`");
    assert_refused(".ci/run", "cargo run -- demo\n", "`cargo test`");
    assert_refused(".ci/long", "cargo test\n", "`cargo run -- demo`");
}

#[test]
fn imports_in_node_may_point_down() {
    let text = "//! A.\nuse super::super::read::{self, cache::Piece as P};\nuse crate::{error::WriteError, group::state::*};\n\
                pub(in crate::group) fn f() { crate::host::clock::now(); }\npub(crate) mod inner { use super::super::ack; }\n";
    assert_eq!(errors_with("crates/replica/node/src/group/write/a.rs", text), [""; 0]);
}

#[test]
fn imports_in_node_may_not_point_up() {
    for code in [
        "use crate::group::runtime::Loop;",
        "pub(crate) use crate::group::runtime::Loop;",
        "use crate::{host::Host as H, group::{state::{A, B}, runtime::Loop}};",
        "use super::super::runtime::Loop;",
        "use self::super::{super::runtime};",
        "fn f() { crate::group::runtime::start::<u8>(); }",
        "mod inner { use super::super::super::runtime::Loop; }",
        "mod inner {}\nuse super::super::runtime::Loop;",
        "#[cfg(test)]\nmod tests {}\nuse crate::group::runtime::Loop;",
        "#[cfg(test)]\nfn f() {}\nmod inner { use crate::group::runtime::Loop; }",
        "fn f<'a>(_: &'a str) -> char { '\"' }\nuse crate::group::runtime::Loop;",
    ] {
        let text = format!("//! A.\n{code}\n");
        assert_refused(
            "crates/replica/node/src/group/write/a.rs",
            &text,
            "`group::write` may not use `group::runtime`",
        );
    }
    assert_refused(
        "crates/replica/node/src/net/mod.rs",
        "//! A.\n\nuse super::api::Node;\n",
        "mod.rs:3: `net` may not use `api`",
    );
}

#[test]
fn re_exports_do_not_hide_the_layer_of_an_import() {
    for code in
        ["use crate::Node;", "use crate::*;", "use crate as root;", "use crate::group;", "use super::super::Node;"]
    {
        assert_refused("crates/replica/node/src/host/a.rs", &format!("//! A.\n{code}\n"), "names no layer");
    }
}

#[test]
fn comments_strings_and_unit_tests_are_no_imports() {
    let text = "//! See [`crate::Node`].\n/* crate::api /* nested */ crate::api */\nconst A: &str = \"\\\" crate::api\";\n\
                const B: &str = r#\"\" crate::api\"#;\n#[cfg(test)]\n#[allow(unused)]\nmod tests { use crate::Node; }\n";
    assert_eq!(errors_with("crates/replica/node/src/host/a.rs", text), [""; 0]);
}

#[test]
fn every_module_of_node_is_in_a_layer() {
    assert_refused("crates/replica/node/src/misc.rs", "//! A.\n", "in no layer");
    assert_refused("crates/replica/node/src/group/misc.rs", "//! A.\n", "in no layer");
    assert!(errors_with("crates/replica/node/src/lib.rs", "//! A.\npub use crate::api::Node;\n").is_empty());
}

#[test]
fn imports_in_catalog_point_down() {
    let layers = ["execute", "ops", "context", "history", "query", "check", "rows"];
    for (upper, lower) in layers.iter().zip(&layers[1..]) {
        let file = |layer| format!("crates/cores/catalog/src/{layer}/a.rs");
        let import = |layer| format!("//! A.\nuse crate::{layer}::B;\n");
        assert_eq!(errors_with(&file(upper), &import(lower)), [""; 0]);
        assert_refused(&file(lower), &import(upper), &format!("`{lower}` may not use `{upper}`"));
    }
    assert_refused("crates/cores/catalog/src/misc.rs", "//! A.\n", "in no layer");
}

#[test]
fn import_cycles_are_refused() {
    for (directory, root) in [
        ("requests/s3/src", "crate"),
        ("replica/mesh/src/links", "crate::links"),
        ("replica/node/src/blobs", "crate::blobs"),
        ("cores/catalog/src/ops/new", "crate::ops::new"),
    ] {
        let errors = |last: &str| {
            let mut tree = tidy_tree();
            for (file, code) in [
                ("a.rs", "use super::b::B;"),
                ("b/inner.rs", format!("fn f() {{ {root}::c::g(); }}").as_str()),
                ("c.rs", last),
            ] {
                tree.files.push((format!("crates/{directory}/{file}"), format!("//! A.\n{code}\n")));
            }
            check(&tree)
                .iter()
                .filter(|finding| finding.is_error())
                .map(ToString::to_string)
                .collect::<Vec<_>>()
                .join("\n")
        };
        assert_eq!(errors("use std::fmt;"), "");
        assert_eq!(errors("#[cfg(test)]\nmod tests { use super::super::a::A; }"), "");
        assert!(errors(&format!("use {root}::{{a::A, c::C}};")).contains("c.rs:2: import cycle: c -> a -> b -> c"));
        assert!(errors("use super::ReExported;").contains("names no module"));
    }
}

#[test]
fn large_structs_in_node_are_refused() {
    let with_fields = |name: &str, count: usize| {
        let field = |at| format!("/// Note: a, b.\n#[n(0)]\npub(crate) f{at}: std::Map<fn(x: u8) -> u8, [u8; 2]>,\n");
        format!("//! A.\nstruct Unit;\nstruct {name}<T: Clone> {{\n{}}}\n", (0..count).map(field).collect::<String>())
    };
    assert!(errors_with("crates/replica/node/src/host/a.rs", &with_fields("Bag", 25)).is_empty());
    assert_refused("crates/replica/node/src/host/a.rs", &with_fields("Bag", 26), "a.rs:3: `Bag` has 26 fields");
    assert!(errors_with("crates/replica/node/src/metrics/mod.rs", &with_fields("Metrics", 26)).is_empty());
    assert_refused("crates/replica/node/src/host/a.rs", &with_fields("Metrics", 26), "26 fields");
}

#[test]
fn a_link_to_a_heading_needs_that_heading() {
    let page = |link: &str| format!("# Title\n\n## What `--json` prints\n\n[here]({link})\n");
    for link in ["#what---json-prints", "page.md#title", "https://example.org/page.md#other"] {
        assert_eq!(errors_with("docs/page.md", &page(link)), [""; 0], "{link}");
    }
    for link in ["#other", "page.md#other", "internals/formats.md#title"] {
        assert_refused("docs/page.md", &page(link), "not a heading");
    }
}

#[test]
fn tests_that_would_never_run_are_refused() {
    let mut tree = tidy_tree();
    tree.files.retain(|(path, _)| path != "crates/cores/dace/Cargo.toml");
    for (path, text) in [
        ("Cargo.toml", manifest_of("dace", "[lib]\ntest = false\ndoctest = false\n").as_str()),
        ("src/diagram.rs", "//! ```text\n//! a -> b\n//! ```\n"),
        ("src/example.rs", "//! ```\n//! assert!(true);\n//! ```\n"),
        ("src/unit.rs", "//! A.\n#[test]\nfn a() {}\n"),
        ("tests/main.rs", "//! A.\nmod listed;\n"),
        ("tests/listed/part.rs", "//! A.\n"),
        ("tests/unlisted.rs", "//! A.\n"),
    ] {
        tree.files.push((format!("crates/cores/dace/{path}"), text.to_owned()));
    }
    let refused: Vec<String> = check(&tree).into_iter().map(|finding| finding.path).collect();
    assert_eq!(
        refused,
        ["crates/cores/dace/tests/unlisted.rs", "crates/cores/dace/src/example.rs", "crates/cores/dace/src/unit.rs"]
    );
}
