"""Through either packaged proxy, a request arrives unchanged, and a write whose response is lost is not sent again."""

import contextlib
import http.client
import http.server
import ssl
import threading
import time

import packaged
from harness import nodes, processes, signing


class Relay(http.server.BaseHTTPRequestHandler):
    """Stands in for one server. It passes requests to the node, and can lose a response as a crashing member does."""

    def relay(self):
        test = self.server.test
        body = self.rfile.read(int(self.headers.get("content-length", 0)))
        with contextlib.closing(http.client.HTTPConnection("127.0.0.1", test.account.port)) as node:
            node.request(self.command, self.path, body, dict(self.headers))
            response = node.getresponse()
            body = response.read()
        if not self.path.startswith("/minio/health/"):
            test.received.append(self.headers)
            time.sleep(int(self.headers.get("x-delay", 0)))
            if test.instead_of_response:
                test.instead_of_response.pop()()
                return
        self.send_response(response.status)
        self.send_header("content-length", len(body))
        self.send_header("x-entangle-receipt", "A" * 60_000)
        self.end_headers()
        self.wfile.write(body)

    do_GET = do_PUT = do_POST = do_DELETE = relay

    def log_message(self, *_):
        pass


class Test:
    def __init__(self, directory, account, proxy):
        self.directory, self.account, self.proxy = directory, account, proxy
        self.received, self.instead_of_response = [], []

    @contextlib.contextmanager
    def running(self, addresses=packaged.SERVERS, **settings):
        """Starts a new proxy, which has not yet seen a server fail."""
        with contextlib.ExitStack() as stack:
            for address in addresses:
                server = stack.enter_context(http.server.ThreadingHTTPServer((address, 9000), Relay))
                # Health checks end their connections with a reset.
                server.test, server.handle_error = self, lambda *_: None
                if self.proxy is packaged.haproxy:
                    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                    context.load_cert_chain(self.directory / "s3.pem")
                    server.socket = context.wrap_socket(server.socket, server_side=True)
                threading.Thread(target=server.serve_forever, args=(0.02,), daemon=True).start()
                stack.callback(server.shutdown)
            stack.enter_context(self.proxy(self.directory, **settings))
            self.received.clear()
            yield
            assert not self.instead_of_response

    def direct(self, *request):
        with contextlib.closing(signing.Connection(self.account)) as connection:
            return connection.call(*request)[:2]

    def proxied(self, method, target, body=b"", headers=None, is_signed=True):
        context = ssl.create_default_context(cafile=self.directory / "ca.crt")
        with contextlib.closing(http.client.HTTPSConnection("127.0.0.1", context=context, timeout=90)) as connection:
            connection.request(method, target, body, self.account.sign(method, target, headers) if is_signed else headers)
            return connection.getresponse().status

    def lost_responses(self, bucket):
        key = f"{bucket}/key"
        for method, target, body in [("PUT", key, b"first"), ("DELETE", key, b""), ("POST", f"{key}?uploads=", b"")]:
            with self.running():
                self.instead_of_response.append(lambda: self.direct("PUT", key, b"another client's"))
                status = self.proxied(method, target, body)
                assert (status, len(self.received)) == (502, 1), f"a {method} was sent {len(self.received)} times, and got {status}"
                assert self.direct("GET", key) == (200, b"another client's")

    def slow_command(self):
        with self.running(timeout="3s"):
            status = self.proxied("POST", "/_entangle/v1/members", b'{"upgrade": false}', {"x-delay": "5"})
            assert status == 200, f"a command that outlasts the usual timeout got {status}"
            status = self.proxied("DELETE", "/_entangle/v1/keys/absent", b"", {"x-delay": "5"})
            assert status == 404, f"a DELETE that outlasts the usual timeout, as `group remove` does, got {status}"

    def unchanged_requests(self, bucket):
        # nginx refuses a path that leads above its root.
        keys = ["a//b", "a/../b", "%C3%BC%20%2B", *(["../../a"] if self.proxy is packaged.haproxy else [])]
        # The first server is down.
        with self.running(packaged.SERVERS[1:]):
            assert self.proxied("GET", bucket) == 200
            for key in keys:
                assert self.proxied("PUT", f"{bucket}/{key}", key.encode(), {"x-amz-meta-a.b_c": "1"}) == 200, key
                assert self.direct("GET", f"{bucket}/{key}") == (200, key.encode())
            self.proxied("GET", bucket, b"", {"x-forwarded-for": "192.0.2.1", "x-forwarded-proto": "http"}, is_signed=False)
            seen = self.received[-1]
            assert seen["x-forwarded-for"].endswith("127.0.0.1") and seen.get_all("x-forwarded-proto") == ["https"], seen
            body = b"large" * 400_000
            assert self.proxied("PUT", f"{bucket}/large", body) == 200
            assert self.direct("GET", f"{bucket}/large") == (200, body)


def main():
    with processes.workspace() as directory:
        packaged.prepare(directory)
        for address in packaged.SERVERS:
            packaged.ip(f"address add {address}/32 dev lo")
        with nodes.Program(directory).node("data") as node:
            for proxy in (packaged.nginx, packaged.haproxy):
                test, name = Test(directory, node.account, proxy), proxy.__name__
                assert test.direct("PUT", f"/{name}")[0] == 200
                test.lost_responses(f"/{name}")
                test.unchanged_requests(f"/{name}")
                test.slow_command()
                print(f"ok: {name}")


if __name__ == "__main__":
    main()
