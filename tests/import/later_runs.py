"""Policies and users that change in MinIO after a run, and MinIO's defaults."""

import subprocess

import servers
from harness.signing import Account
from s3 import Client


def later_runs(work):
    with servers.minio(work, work / "minio") as source, servers.entangle(work) as target:

        def mc(*commands):
            for command in commands:
                subprocess.run(["mc", *command.split()], env=servers.mc_environment(work, old=source), cwd=work, check=True, capture_output=True)

        def run(code, *flags):
            """The messages by code, which a dry run must predict."""
            dry, real = (servers.Import(work, source, target, *flags, *more).finish() for more in (["--dry-run"], []))
            assert (dry["exit"], dry["findings"]) == (code, real["findings"]), (dry, real)
            return {each["code"]: each["message"] for each in real["findings"]}

        def status(method, key, secret="", headers=None):
            return Client(Account(target.port, secret and "app", secret)).send(method, "site", key, headers=headers).status

        mc("mb old/site", "anonymous set download old/site")
        Client(source).ok("PUT", "site", "page")
        preflight = {"origin": "https://app.example", "access-control-request-method": "PUT"}
        assert {"default_cors", "leading_slash", "public_policy"} <= set(run(0))
        assert (status("GET", "page"), status("GET", "/page"), status("OPTIONS", "page", headers=preflight)) == (200, 404, 403)
        for _ in range(2):
            run(0, "--minio-cors", "--minio-leading-slash")
        assert (status("GET", "/page"), status("OPTIONS", "page", headers=preflight)) == (200, 200)
        mc("anonymous set none old/site")
        assert "setting_replaced" in run(0) and status("GET", "page") == 403

        export, users = "admin cluster iam export old", ["--users", work / "old-iam-info.zip"]
        mc("admin user add old app first-secret", "admin user add old leaver other-secret", "admin policy attach old readwrite --user app", export)
        run(0, *users)
        Client(target).ok("PUT", "created-later")
        run(0, *users)
        mc("admin policy attach old readonly --user app", "admin policy detach old readwrite --user app")
        mc("admin user add old app second-secret", "admin user remove old leaver", export)
        found = run(1, *users)
        assert "(secret, rights)" in found["key_differs"] and "key_not_in_source" in found, found
        Client(target).ok("DELETE", "_entangle/v1/keys/leaver")
        assert "key_replaced" in run(0, *users, "--replace-settings")
        assert [status("GET", "page", "first-secret"), *(status(method, "page", "second-secret") for method in ("GET", "PUT"))] == [403, 200, 403]
        run(0, *users)
