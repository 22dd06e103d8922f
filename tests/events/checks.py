"""Bucket notifications against real servers. run.sh starts this."""

import base64
import functools
import json
import os
import random
import shutil
import ssl
import subprocess
import sys
import tempfile
import threading
import time
from datetime import datetime
from pathlib import Path
from urllib.parse import unquote_plus

import nkeys
from botocore.exceptions import BotoCoreError, ClientError
from harness import polling
from harness.nodes import Cluster
from harness.processes import kill
from servers import Member, Nats, Receiver, nats_processes

SECRET = "whsec_" + base64.b64encode(os.urandom(32)).decode()
until = functools.partial(polling.until, seconds=180, pause_s=0.25)


def file(work, name, text):
    (work / name).write_text(text)
    return work / name


class Load:
    """Two writers for each member, which all put and delete the same 50 keys."""

    def __init__(self, members):
        self.acknowledged = {}  # The key and the event name, by order key.
        self.is_stopped = False
        self.threads = [threading.Thread(target=self.write, args=(member,), daemon=True) for member in members * 2]
        for thread in self.threads:
            thread.start()

    def write(self, member):
        while not self.is_stopped:
            key = f"in/key ü+{random.randrange(50)}"
            try:
                if random.random() < 0.8:
                    response, name = member.s3.put_object(Bucket="data", Key=key, Body=b"x"), "ObjectCreated:Put"
                else:
                    response, name = member.s3.delete_object(Bucket="data", Key=key), "ObjectRemoved:DeleteMarkerCreated"
                self.acknowledged[response["ResponseMetadata"]["HTTPHeaders"]["x-entangle-order"].upper()] = (key, name)
                time.sleep(0.05)
            except (BotoCoreError, ClientError):
                time.sleep(0.5)

    def go_on(self, seconds):
        before = len(self.acknowledged)
        time.sleep(seconds)
        until("more writes are acknowledged", lambda: len(self.acknowledged) > before + 50)

    def stop(self):
        self.is_stopped = True
        for thread in self.threads:
            thread.join()


def first_arrivals(messages):
    """The key and the event name by sequencer. Fails if an event first arrives after a later one of its key."""
    events, newest = {}, {}
    for message in messages:
        (record,) = message["Records"]
        key, sequencer = unquote_plus(record["s3"]["object"]["key"]), record["s3"]["object"]["sequencer"]
        if sequencer not in events:
            assert sequencer > newest.get(key, ""), f"{sequencer} of {key} arrived after {newest[key]}"
            events[sequencer], newest[key] = (key, record["eventName"]), sequencer
    return events


def outage(work, cluster):
    """Every acknowledged write reaches both targets, although the sender is killed twice and the targets are down."""
    first = Member(cluster, "a")
    members = [first, Member(cluster, "b"), Member(cluster, "c")]
    stream, webhook = Nats(work), Receiver(SECRET)
    first.add_target("stream", stream.url, "--subject", "events.s3")
    first.add_target("hook", webhook.url, "--signing-secret-file", file(work, "secret", SECRET))
    first.s3.create_bucket(Bucket="data")
    first.s3.put_bucket_versioning(Bucket="data", VersioningConfiguration={"Status": "Enabled"})
    events = ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]
    rules = [{"QueueArn": target["arn"], "Events": events} for target in first.targets()]
    first.s3.put_bucket_notification_configuration(Bucket="data", NotificationConfiguration={"QueueConfigurations": rules})
    load = Load(members)
    load.go_on(10)
    ordered = lambda message: datetime.fromisoformat(message["Records"][0]["eventTime"]).timestamp()
    delays = sorted(1000 * (arrived - ordered(message)) for arrived, message in list(webhook.received))
    median, tail = delays[len(delays) // 2], delays[len(delays) * 99 // 100]
    print(f"from a write's timestamp to the webhook: p50 {median:.0f} ms, p99 {tail:.0f} ms, {len(delays)} events")

    # The first member sends. It is killed in the middle of delivering, and again while the targets are down.
    cluster.kill("a")
    before = len(webhook.received)
    until("another member sends", lambda: len(webhook.received) > before + 200)
    cluster.serve("a")
    cluster.wait_ready("a")
    load.go_on(3)
    kill(stream.process)
    webhook.stop()
    seconds, before = int(os.environ.get("OUTAGE_SECONDS", "60")), len(load.acknowledged)
    load.go_on(seconds / 2)
    cluster.kill("a")
    load.go_on(seconds / 2)
    for member in members[1:]:
        lagging = [target for target in member.targets() if target["trouble"] and target["lag_ms"] > 900 * seconds]
        assert len(lagging) == 2, member.targets()
    print(f"{len(load.acknowledged) - before} writes were acknowledged while the targets were down for {seconds} s")
    stream.start()
    webhook.start()
    load.go_on(10)
    load.stop()

    for name, target in [("webhook", webhook), ("NATS", stream)]:
        until(f"{name} has all events", lambda t=target: load.acknowledged.keys() <= first_arrivals(t.messages()).keys())
        messages = target.messages()
        arrived = first_arrivals(messages)
        assert load.acknowledged.items() <= arrived.items()
        repeats = len(messages) - len(arrived)
        assert target is webhook or repeats == 0, "the stream drops repeats by their message ID"
        print(f"{name}: all {len(load.acknowledged)} acknowledged writes, in order per key; {repeats} repeats")
    is_idle = lambda: [(target["lag_ms"], target["trouble"]) for target in members[2].targets()] == [(0, None)] * 2
    until("the status shows no lag", is_idle)


def nkey(prefix):
    return nkeys.from_seed(nkeys.encode_seed(os.urandom(32), prefix))


def jwt(issuer, subject, **claims):
    encode = lambda data: base64.urlsafe_b64encode(data).rstrip(b"=")
    payload = {"iss": issuer.public_key.decode(), "sub": subject.public_key.decode(), "nats": {"version": 2, **claims}}
    signed = b".".join(encode(json.dumps(part).encode()) for part in [{"typ": "JWT", "alg": "ed25519-nkey"}, payload])
    return (signed + b"." + encode(issuer.sign(signed))).decode()


def operator_mode(work):
    """The settings of a server that trusts an operator, and the credentials file of a user."""
    prefixes = [nkeys.PREFIX_BYTE_OPERATOR, nkeys.PREFIX_BYTE_ACCOUNT, nkeys.PREFIX_BYTE_ACCOUNT, nkeys.PREFIX_BYTE_USER]
    operator, system, account, user = map(nkey, prefixes)
    unlimited = {"subs": -1, "data": -1, "payload": -1}
    limits = {**unlimited, "conn": -1, "disk_storage": -1, "streams": -1, "consumer": -1}
    accounts = {
        system.public_key.decode(): jwt(operator, system, type="account"),
        account.public_key.decode(): jwt(operator, account, type="account", limits=limits),
    }
    settings = f"""operator: "{file(work, "operator.jwt", jwt(operator, operator, type="operator"))}"
        system_account: "{system.public_key.decode()}"
        resolver: MEMORY
        resolver_preload: {json.dumps(accounts, indent=1)}"""
    parts = {"NATS USER JWT": jwt(account, user, type="user", **unlimited), "USER NKEY SEED": user.seed.decode()}
    text = "".join(f"-----BEGIN {name}-----\n{value}\n------END {name}------\n\n" for name, value in parts.items())
    return settings, file(work, "user.creds", text)


def credentials(work, cluster):
    """Each way to authenticate works, and `target test` names the fault when it is missing."""
    member = Member(cluster, "single")
    cert, key = work / "cert.pem", work / "key.pem"
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=test -addext subjectAltName=IP:127.0.0.1"
    request += " -addext basicConstraints=critical,CA:FALSE"
    subprocess.run([*request.split(), "-keyout", key, "-out", cert], check=True, capture_output=True)

    def check(fault, *arguments):
        member.add_target("probe", *arguments, "--replace")
        tested = member.run("target", "test", "probe")
        assert (fault in json.dumps(tested) and not tested["ok"]) if fault else tested["ok"], (arguments, tested)

    user, word = nkey(nkeys.PREFIX_BYTE_USER), file(work, "word", "hush\n")
    seed, (operator, creds) = file(work, "seed", user.seed.decode()), operator_mode(work)
    by_nkey = f'authorization {{ users: [{{ nkey: "{user.public_key.decode()}" }}] }}'
    by_password, trusting = 'authorization { user: "u", password: "hush" }', ssl.create_default_context(cafile=cert)
    for name, settings, login, flags in [
        ("token", 'authorization { token: "hush" }', {"token": "hush"}, ["--token-file", word]),
        ("password", by_password, {"user": "u", "password": "hush"}, ["--user", "u", "--password-file", word]),
        ("NKey", by_nkey, {"nkeys_seed": str(seed)}, ["--nats-credentials", seed]),
        ("JWT", operator, {"user_credentials": str(creds)}, ["--nats-credentials", creds]),
        ("TLS", f'tls {{ cert_file: "{cert}", key_file: "{key}" }}', {"tls": trusting}, ["--target-ca", cert]),
    ]:
        server = Nats(work, settings, **login)
        check("certificate" if name == "TLS" else "Violation", server.url, "--subject", "events.s3")
        check("no JetStream stream", server.url, "--subject", "other", *flags)
        check(None, server.url, "--subject", "events.s3", *flags)
        assert [message["Event"] for message in server.messages()] == ["s3:TestEvent"]
        kill(server.process)
        print(f"NATS with {name}: ok")

    serving = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    serving.load_cert_chain(cert, key)
    webhook, signed = Receiver(SECRET, serving), ["--signing-secret-file", file(work, "secret", SECRET)]
    check("certificate", webhook.url, *signed)
    check("connection", webhook.url, "--target-ca", cert)
    check(None, webhook.url, "--target-ca", cert, *signed)
    assert len(webhook.received) == 1
    print("a signed webhook over HTTPS: ok")
    for path in [work / "single.log", *(work / "single").rglob("*")]:
        assert not path.is_file() or SECRET.encode() not in path.read_bytes(), f"the secret is in {path}"


def main():
    checks = {"credentials": credentials, "outage": outage}
    for name in sys.argv[1:] or checks:
        work = Path(tempfile.mkdtemp(prefix="entangle-events-"))
        print(f"== {name}; a failure leaves its logs in {work}")
        cluster = Cluster(work)
        try:
            checks[name](work, cluster)
        finally:
            cluster.close()
            kill(*nats_processes)
        shutil.rmtree(work)


if __name__ == "__main__":
    main()
