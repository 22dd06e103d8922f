"""Checks that `client` and `verify` still offer the whole Rust API of the given releases: `compare.py 0.1.0 0.2.0`."""

import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

from surface import Surface

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve() / "api"
PUBLIC = ["client", "verify"]
# Up to this release, the structs of `client::api` gained fields. That is released, and cannot be undone.
LAST_WITH_NEW_FIELDS = "0.4.0"
# Each is applied to a copy of the working tree, and must be reported: the file, a text, its replacement and the fact.
DEFECTS = [
    ("client/src/s3.rs", "pub async fn put_object", "async fn put_object", "client::Client::put_object: function"),
    ("client/src/credentials.rs", "token: impl Into<String>", "token: String", "with_session_token: function"),
    ("client/src/error.rs", "pub enum Error {", 'pub enum Error { #[error("")] New,', "client::Error: members"),
    ("client/src/request.rs", "pub struct Options {", "pub struct Options { pub new: u8,", "client::Options: members"),
    ("client/src/sign.rs", "pub struct Signer {", "pub struct Signer { new: *const u8,", "Send for client::Signer"),
    ("requests/api/src/status.rs", "pub ready: bool", "pub ready: Box<bool>", "Status::ready: struct_field"),
    ("requests/api/src/disks.rs", "pub struct Disks {", "pub struct Disks { pub new: u8,", "disks::Disks: members"),
    ("requests/api/src/identity.rs", "pub struct NewKey {", "pub struct NewKey { pub new: u8,", "identity::NewKey: members"),
    ("verify/src/lib.rs", "pub use tree::Hash;", "use tree::Hash;", "verify::Hash: type_alias"),
]


def main(releases):
    with tempfile.TemporaryDirectory() as directory:
        source = Path(directory)
        shutil.copytree(ROOT / "crates", source / "crates", copy_function=shutil.copy)
        for name in ("Cargo.toml", "Cargo.lock"):
            shutil.copy(ROOT / name, source)
        current = document(source)
        # Signatures do not show whether a program can still spawn the future of an `async fn`.
        cargo(source, "clippy", *(f"-p{name}" for name in PUBLIC), "--no-deps", "--", "-Dclippy::future_not_send")
        check_defects(source, Surface(*current))
    failed = False
    baseline = Surface(*document_release(LAST_WITH_NEW_FIELDS))
    for release in releases:
        old = baseline if release == LAST_WITH_NEW_FIELDS else Surface(*document_release(release))
        accept_released_fields(old, baseline)
        found = breaks(old, current)
        print(f"{release}: {len(found)} of {len(old.facts)} facts changed", *found, sep="\n")
        failed |= bool(found)
    return failed


def accept_released_fields(old, baseline):
    """Expects each JSON struct that the baseline has to have exactly the baseline's fields."""
    for path, aspect in old.facts.keys() & baseline.facts.keys():
        if aspect == "members" and path.startswith("client::api::") and (path, "struct") in old.facts:
            old.facts[path, aspect] = baseline.facts[path, aspect]


def breaks(old, documents):
    new = Surface(*documents, preferred=set(old.names.values())).facts
    return [
        f"  {': '.join(fact)}\n    was: {text or 'present'}\n    now: {new.get(fact, 'absent')}"
        for fact, text in old.facts.items()
        if new.get(fact) != text
    ]


def check_defects(source, intact):
    """rustdoc's JSON is unstable. A new format must not make the comparison pass without checking anything."""
    for name, text, replacement, _ in DEFECTS:
        file = source / "crates" / name
        file.write_text(file.read_text().replace(text, replacement))
    found = "\n".join(breaks(intact, document(source)))
    if missed := [fact for *_, fact in DEFECTS if fact not in found]:
        sys.exit(f"injected breaks were not found: {missed}")
    print(f"all {len(DEFECTS)} injected breaks were found")


def document_release(release):
    commit = (ROOT / "tests/releases" / release / "commit").read_text().strip()
    archive = subprocess.check_output(["git", "archive", commit, "crates", "Cargo.toml", "Cargo.lock"], cwd=ROOT)
    with tempfile.TemporaryDirectory() as directory:
        # With the commit's file times, cargo could take another tree's output as fresh.
        subprocess.run(["tar", "-xmC", directory], input=archive, check=True)
        return document(Path(directory))


def document(source):
    """Returns the arguments of `Surface` for a copy of the workspace."""
    # Without their profiles, all releases share one unoptimised build of the dependencies.
    manifest = source / "Cargo.toml"
    manifest.write_text(manifest.read_text().partition("\n[profile.")[0])
    names = [name for name in (*PUBLIC, "api") if any(source.glob(f"crates/**/{name}/Cargo.toml"))]
    packages = [f"-p{name}" for name in names]
    cargo(source, "doc", "--no-deps", "--lib", *packages)
    crates = {name: json.loads((TARGET / "doc" / f"{name}.json").read_text()) for name in names}
    tree = cargo(source, "tree", "--edges=normal", "--depth=1", "--prefix=none", "--no-dedupe", *packages)
    majors = re.findall(r"^(\S+) v((?:0\.)*\d+)\S*$", tree, re.MULTILINE)
    return crates, PUBLIC, {name.replace("-", "_"): f"@{major}" for name, major in majors}


def cargo(source, *arguments):
    environment = {
        **os.environ,
        "CARGO_TARGET_DIR": str(TARGET),
        "CARGO_PROFILE_DEV_DEBUG": "false",
        "RUSTC_BOOTSTRAP": "1",
        "RUSTDOCFLAGS": "-Zunstable-options --output-format=json --cap-lints=allow",
    }
    return subprocess.check_output(["cargo", "--quiet", "--locked", *arguments], cwd=source, env=environment, text=True)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
