"""Applications of MinIO keep working: its SDKs get the same results from both stores, and DVC finds its versions after an import."""

import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import servers
from s3 import Client

SDKS = Path(__file__).resolve().parent / "sdks"
TOOLS = Path(os.environ.get("IMPORT_TOOLS_DIR", Path.home() / ".cache/entangle-import"))

# Entangle's result for each call in which it differs from MinIO on purpose. docs/migrate.md#applications-that-come-from-minio has the reasons.
JAVASCRIPT_DIFFERENCES = {
    "makeBucket again": "undefined",
    "removeObject forced": "error NotImplemented",
    "putObject empty stream": "error MalformedXML",
    "listIncompleteUploads by prefix": '[["open/a",0],["open/b",0]]',
    "abortMultipartUpload again": "error NoSuchUpload",
    "removeObject locked": "error AccessDenied",
}
JAVA_DIFFERENCES = {
    "makeBucket again": "done",
    "uploadSnowballObjects": "error NotImplemented",
    "selectObjectContent": "error NotImplemented",
    "listMultipartUploads open": "[open]",
    "removeObjects locked": "[AccessDenied]",
}


def run(directory, *command, **variables):
    done = subprocess.run(command, cwd=directory, env=os.environ | variables, capture_output=True, text=True, timeout=1800, check=False)
    assert done.returncode == 0, f"{command}:\n{done.stdout[-3000:]}{done.stderr[-3000:]}"
    return done.stdout


def install(manifest, *commands):
    """Returns a directory in which the commands have run for this content of the manifest."""
    directory = TOOLS / Path(manifest).stem
    done, content = directory / "installed", (SDKS / manifest).read_text()
    if not done.exists() or done.read_text() != content:
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        shutil.copy(SDKS / manifest, directory)
        for command in commands:
            run(directory, "nice", *command)
        done.write_text(content)
    return directory


def compare(work, differences, *command, **variables):
    results = []
    for store in (servers.minio(work, work / "minio"), servers.entangle(work)):
        with store as account:
            lines = run(work, *command, *map(str, account), **variables).splitlines()
            results.append(dict(line.split("\t", 1) for line in lines))
    old, new = results
    assert old and old.keys() == new.keys(), old.keys() ^ new.keys()
    # An exception of the SDK has a message. If it occurs with both stores, the call has compared nothing.
    broken = [name for name, result in new.items() if result.startswith("error") and ":" in result]
    wrong = broken + [name for name in old if new[name] != differences.get(name, old[name])]
    assert not wrong, "".join(f"\n{name}\n  MinIO:    {old[name]}\n  Entangle: {new[name]}" for name in dict.fromkeys(wrong))
    print(f"{len(old)} calls, {sum(old[name] != new[name] for name in old)} known differences")


def javascript(work):
    directory = install("package.json", ["npm", "install", "--no-audit", "--no-fund"])
    compare(work, JAVASCRIPT_DIFFERENCES, "node", SDKS / "calls.cjs", NODE_PATH=str(directory / "node_modules"))


def java(work):
    directory = install("pom.xml", ["mvn", "--quiet", "--batch-mode", "dependency:copy-dependencies", "-DoutputDirectory=lib"])
    compare(work, JAVA_DIFFERENCES, "java", "-XX:TieredStopAtLevel=1", "-cp", directory / "lib/*", SDKS / "Calls.java")


def dvc(work):
    pip = ["venv/bin/pip", "install", "--quiet", "--no-compile", "--requirement", "requirements.txt"]
    program = install("requirements.txt", [sys.executable, "-m", "venv", "venv"], pip) / "venv/bin/dvc"
    project, clone, files = work / "project", work / "clone", ["model.bin", "data/a b.csv", "data/removed.csv"]
    (work / "config").write_text("[core]\ncheck_update = false\nanalytics = false\n")

    def command(directory, account, *arguments):
        keys = {"AWS_ACCESS_KEY_ID": account.access_key, "AWS_SECRET_ACCESS_KEY": account.secret_key, "AWS_ENDPOINT_URL": account.url}
        settings = {"DVC_NO_ANALYTICS": "1", "DVC_GLOBAL_CONFIG_DIR": str(work), "DVC_SITE_CACHE_DIR": f"{directory}-cache"}
        run(directory, program, *arguments, AWS_EC2_METADATA_DISABLED="true", **keys, **settings)

    def push(account, revision, names):
        shutil.rmtree(project / "data", ignore_errors=True)
        (project / "data").mkdir()
        for name in names:
            (project / name).write_text(f"{name} of {revision}")
        command(project, account, "add", "model.bin", "data")
        command(project, account, "push")
        run(project, "git", "add", "--all")
        run(project, "git", "-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "--message", revision)
        run(project, "git", "tag", revision)

    with servers.entangle(work) as target:
        with servers.minio(work, work / "minio") as source:
            old = Client(source)
            old.ok("PUT", "datasets")
            old.configure("datasets", "versioning", "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>")
            run(work, "git", "init", project)
            command(project, source, "init")
            (project / ".dvc/config").write_text("[core]\nremote = store\n['remote \"store\"']\nurl = s3://datasets\nversion_aware = true\n")
            push(source, "first", files)
            assert next(old.versions("datasets", "model.bin")).id in (project / "model.bin.dvc").read_text()
            push(source, "second", files[:2])
            old.ok("DELETE", "datasets", files[2])
            report = servers.Import(work, source, target, "--switch-over").finish()
            assert report["exit"] == 0, report
        push(target, "third", files[:2])
        run(work, "git", "clone", project, clone)
        for revision, names in (("first", files), ("third", files[:2])):
            run(clone, "git", "checkout", revision)
            command(clone, target, "pull")
            assert [(clone / name).read_text() for name in names] == [f"{name} of {revision}" for name in names]
            assert not run(clone, "git", "status", "--porcelain"), "the pull has changed the committed version IDs"


if __name__ == "__main__":
    checks = {check.__name__: check for check in (javascript, java, dvc)}
    for chosen in sys.argv[1:] or checks:
        with tempfile.TemporaryDirectory(prefix="entangle-applications-") as temporary:
            checks[chosen](Path(temporary))
        print(f"passed: {chosen}", flush=True)
