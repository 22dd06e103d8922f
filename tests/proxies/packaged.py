"""Runs the proxy configurations of `deploy` with only the paths of their certificates, and optionally their timeout, changed."""

import contextlib
import os
import subprocess
from pathlib import Path

from harness import processes
from harness.polling import until
from harness.ports import is_listening

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"
SERVERS = ("10.0.0.1", "10.0.0.2", "10.0.0.3")


def prepare(directory):
    """Brings up the loopback interface, and writes `ca.crt`, `s3.key`, and `s3.pem` with both."""
    assert os.getpid() == 1, "start this with run.sh, which gives it namespaces of its own"
    ip("link set lo up")
    names = ",".join(["DNS:s3.example.org", *(f"IP:{address}" for address in ("127.0.0.1", *SERVERS))])
    command = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -subj /CN=s3 -keyout s3.key -out ca.crt"
    subprocess.run([*command.split(), "-addext", f"subjectAltName={names}"], cwd=directory, check=True, capture_output=True)
    (directory / "s3.pem").write_text((directory / "ca.crt").read_text() + (directory / "s3.key").read_text())


def haproxy(directory, timeout="120s"):
    path = directory / "haproxy.cfg"
    path.write_text((DEPLOY / path.name).read_text().replace("120s", timeout).replace("/etc/haproxy", str(directory)))
    return _running(directory, ["haproxy", "-db", "-f", path])


def nginx(directory, timeout="120s"):
    path = directory / "nginx.conf"
    packaged = (DEPLOY / path.name).read_text().replace("120s", timeout).replace("/etc/nginx", str(directory))
    temporary = "".join(f"{kind}_temp_path {directory}/{kind};" for kind in ("client_body", "proxy", "fastcgi", "uwsgi", "scgi"))
    main = f"daemon off; master_process off; user root root; pid {directory}/nginx.pid; error_log stderr; events {{}}"
    path.write_text(f"{main} http {{ access_log off; {temporary}\n{packaged} }}")
    return _running(directory, ["nginx", "-e", "stderr", "-c", path])


def ip(arguments):
    subprocess.run(["ip", *arguments.split()], check=True)


@contextlib.contextmanager
def _running(directory, command):
    process = processes.spawn(directory / f"{command[0]}.log", command)
    try:
        until(f"{command[0]} listens", lambda: process.poll() is not None or is_listening(443))
        assert process.poll() is None, f"{command[0]} exited with code {process.returncode}"
        yield
    finally:
        processes.kill(process)
