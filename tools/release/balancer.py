"""An HTTP load balancer on loopback, which chooses a node for each request."""

import socket
from collections.abc import Callable
from contextlib import ExitStack, closing, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

from nodes import Node
from two_sites import spawn


class Balancer(ThreadingHTTPServer):
    """Forwards each request to the socket of `choose(method, path)`, until the stack closes. It buffers bodies."""

    request_queue_size = socket.SOMAXCONN

    def __init__(self, stack: ExitStack, choose: Callable[[str, str], Node]) -> None:
        super().__init__(("127.0.0.1", 0), Forwarder)
        self.choose = choose
        self.url = f"http://127.0.0.1:{self.server_port}"
        stack.enter_context(self)
        spawn(lambda: self.serve_forever(0.05))
        stack.callback(self.shutdown)


class Forwarder(BaseHTTPRequestHandler):
    server: Balancer

    def forward(self) -> None:
        node = self.server.choose(self.command, self.path.partition("?")[0])
        # A command drops its other requests once it has its answer.
        with suppress(ConnectionError), closing(node.connect()) as upstream:
            body = self.read_body()
            del self.headers["transfer-encoding"]
            upstream.request(self.command, self.path, body, dict(self.headers))
            response = upstream.getresponse()
            self.send_response_only(response.status)
            for name, value in response.getheaders():
                if name.lower() != "transfer-encoding":
                    self.send_header(name, value)
            self.end_headers()
            self.wfile.write(response.read())

    def read_body(self) -> bytes:
        if "transfer-encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("content-length", 0)))
        body = b""
        while chunk := self.rfile.read(int(self.rfile.readline(), 16) + 2)[:-2]:
            body += chunk
        return body

    do_GET = do_HEAD = do_POST = do_PUT = do_PATCH = do_DELETE = forward
