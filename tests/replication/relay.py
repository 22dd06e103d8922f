"""A TCP relay in front of an S3 server, which records the requests that pass."""

import contextlib
import re
import socket
import socketserver
import threading
from urllib.parse import unquote

REQUEST_LINE = re.compile(rb"([A-Z]+) (/[^ ?]*)\??(\S*) HTTP/1\.1\r\n")


class Relay(socketserver.ThreadingTCPServer):
    daemon_threads = True
    request_queue_size = 256

    def __init__(self, upstream_port):
        super().__init__(("127.0.0.1", 0), Handler)
        self.upstream_port, self.url = upstream_port, f"http://127.0.0.1:{self.server_address[1]}"
        # The method, the decoded path and the query of each request.
        self.requests = []


class Handler(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        with socket.create_connection(("127.0.0.1", self.server.upstream_port)) as upstream, contextlib.suppress(ConnectionError):
            upstream.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            threading.Thread(target=self.return_responses, args=(upstream,), daemon=True).start()
            while line := self.rfile.readline():
                self.forward(line, upstream)

    def forward(self, line, upstream):
        match = REQUEST_LINE.fullmatch(line)
        assert match, f"not the start of a request: {line[:100]!r}"
        self.server.requests.append(tuple(unquote(part) for part in match.groups()))
        head = line + b"".join(iter(lambda: self.rfile.readline().removeprefix(b"\r\n"), b"")) + b"\r\n"
        upstream.sendall(head)
        if length := re.search(rb"\r\ncontent-length: *(\d+)", head, re.IGNORECASE):
            upstream.sendall(self.rfile.read(int(length[1])))

    def return_responses(self, upstream):
        with contextlib.suppress(OSError):
            while data := upstream.recv(1 << 16):
                self.request.sendall(data)
            self.request.shutdown(socket.SHUT_WR)


@contextlib.contextmanager
def recording(upstream_port):
    with Relay(upstream_port) as relay:
        threading.Thread(target=relay.serve_forever, daemon=True).start()
        try:
            yield relay
        finally:
            relay.shutdown()
