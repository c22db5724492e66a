"""A node with the space `shop` for each test, and a proxy that fails on request."""

import os
import select
import socket
import tempfile
import unittest
from collections.abc import Callable
from contextlib import ExitStack, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer
from threading import Thread
from typing import Any

from nodes import ANY_LOOPBACK_PORT, Node, free_loopback_port

from starling_client import Refused, Space, Unconfirmed

BINARY, CERTIFICATE, KEY = (os.environ[name] for name in ["TEST_BINARY", "TEST_CERTIFICATE", "TEST_KEY"])
TIMEOUT = 60


class NodeTest(unittest.TestCase):
    def setUp(self) -> None:
        self.stack = ExitStack()
        self.addCleanup(self.stack.close)
        self.home = Path(self.stack.enter_context(tempfile.TemporaryDirectory()))
        port = free_loopback_port()
        self.url = f"https://localhost:{port}"
        self.node = self.start("one", f"--http=127.0.0.1:{port}", f"--tls-cert={CERTIFICATE}", f"--tls-key={KEY}")
        self.node.run("space", "create", "shop")
        self.address = f"unix:{self.node.directory}/api.sock"
        self.space = Space(self.address, "shop")

    def start(self, name: str, *flags: str) -> Node:
        all_flags = ["--name", name, "--listen", ANY_LOOPBACK_PORT, *flags]
        return Node(BINARY, self.home / name, all_flags, timeout=TIMEOUT).start_in(self.stack)

    def refused(self, call: Callable[..., object], *args: object, **options: object) -> Refused:
        with self.assertRaises(Refused) as caught:
            call(*args, **options)
        return caught.exception

    def unconfirmed(self, call: Callable[..., object], *args: object, **options: object) -> Any:
        """Returns the result that the error carries."""
        with self.assertRaises(Unconfirmed) as caught:
            call(*args, **options)
        self.assertIs(caught.exception.result.confirmed, False)
        return caught.exception.result


class Proxy(ThreadingTCPServer):
    """Relays connections to a node. While `status` is set, it answers new ones with that error."""

    daemon_threads = True

    def __init__(self, node: Node, stack: ExitStack) -> None:
        super().__init__(("127.0.0.1", 0), Relay)
        self.node = node
        self.status: int | None = None
        # Sees a client's bytes before the node does. An `OSError` drops the connection.
        self.on_send: Callable[[bytes], None] = lambda _: None
        self.url = f"http://127.0.0.1:{self.server_address[1]}"
        stack.enter_context(self)
        Thread(target=self.serve_forever, args=[0.01]).start()
        stack.callback(self.shutdown)


class Relay(StreamRequestHandler):
    server: Proxy

    def handle(self) -> None:
        with suppress(OSError), socket.socket(socket.AF_UNIX) as node:
            if status := self.server.status:
                while self.rfile.readline().strip():
                    pass
                self.wfile.write(f"HTTP/1.0 {status} Error\r\n\r\n<html>".encode())
                return
            node.connect(f"{self.server.node.directory}/api.sock")
            other = {node: self.connection, self.connection: node}
            while data := (source := select.select([*other], [], [])[0][0]).recv(65536):
                if source is self.connection:
                    self.server.on_send(data)
                other[source].sendall(data)
