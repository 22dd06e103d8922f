"""The processes of the notification checks, all on loopback: members, a NATS server and a webhook."""

import asyncio
import http.server
import json
import ssl
import threading
import time
from pathlib import Path

import boto3
import nats
from botocore.config import Config
from harness.polling import until
from harness.ports import free_port, is_listening
from harness.processes import spawn
from standardwebhooks import Webhook

nats_processes = []


class Member:
    def __init__(self, cluster, name):
        self.cluster, self.endpoint = cluster, cluster.url(name)
        if cluster.processes:
            cluster.add_member(name)
        else:
            cluster.serve(name, "--name", name, "--bootstrap")
        cluster.wait_ready(name)
        self.s3 = boto3.client(
            "s3",
            endpoint_url=self.endpoint,
            region_name="us-east-1",
            aws_access_key_id=cluster.keys[0],
            aws_secret_access_key=cluster.keys[1],
            config=Config(retries={"max_attempts": 0}),
        )

    def run(self, *arguments):
        return self.cluster.json(*arguments, "--endpoint", self.endpoint, check=False)

    def add_target(self, *arguments):
        added = self.run("target", "add", *arguments)
        assert added["ok"], added

    def targets(self):
        return self.run("status").get("status", {}).get("targets", [])


class Nats:
    """A server with JetStream. `login` holds the arguments with which the checks' own client connects."""

    def __init__(self, work: Path, settings="", **login):
        self.work, self.port, self.login = work, free_port(), login
        self.url = f"nats://127.0.0.1:{self.port}"
        self.configuration = work / f"nats-{self.port}.conf"
        store = work / f"nats-{self.port}"
        self.configuration.write_text(f'listen: "127.0.0.1:{self.port}"\njetstream {{ store_dir: "{store}" }}\n{settings}')
        self.start()
        self.call(lambda stream: stream.add_stream(name="EVENTS", subjects=["events.>"], duplicate_window=600))

    def start(self):
        self.process = spawn(self.work / "nats.log", ["nats-server", "--config", self.configuration])
        nats_processes.append(self.process)
        until("NATS listens", lambda: is_listening(self.port))

    def call(self, action):
        async def connected():
            connection = await nats.connect(self.url, allow_reconnect=False, **self.login)
            try:
                return await action(connection.jetstream(timeout=60))
            finally:
                await connection.close()

        return asyncio.run(connected())

    def messages(self):
        """Everything that the stream has stored, in its order."""

        async def read(stream):
            count = (await stream.stream_info("EVENTS")).state.messages
            subscription = await stream.subscribe("events.>", ordered_consumer=True)
            return [json.loads((await subscription.next_msg(60)).data) for _ in range(count)]

        return self.call(read)


class Receiver:
    """A webhook that confirms only requests whose signature the specification's own library accepts."""

    def __init__(self, secret, tls: ssl.SSLContext | None = None):
        self.port, self.tls, self.verifier = free_port(), tls, Webhook(secret)
        self.url = f"{'https' if tls else 'http'}://127.0.0.1:{self.port}/events"
        self.received = []  # Pairs of the time of arrival and the message.
        self.start()

    def start(self):
        receiver = self

        class Handler(http.server.BaseHTTPRequestHandler):
            protocol_version = "HTTP/1.1"

            def do_POST(self):
                body = self.rfile.read(int(self.headers["content-length"]))
                if self.server is not receiver.server:
                    self.close_connection = True
                    return
                receiver.received.append((time.time(), receiver.verifier.verify(body, dict(self.headers))))
                self.send_response(204)
                self.end_headers()

            def log_message(self, *_):
                pass

        class Server(http.server.ThreadingHTTPServer):
            request_queue_size = 64

            def handle_error(self, *_):
                pass

        self.server = Server(("127.0.0.1", self.port), Handler)
        if self.tls:
            self.server.socket = self.tls.wrap_socket(self.server.socket, server_side=True)
        threading.Thread(target=self.server.serve_forever, daemon=True).start()

    def stop(self):
        server, self.server = self.server, None
        server.shutdown()
        server.server_close()

    def messages(self):
        return [message for _, message in self.received]
