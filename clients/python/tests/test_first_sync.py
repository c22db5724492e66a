"""Reads from a node that has not finished its first sync. `clients/check.sh` runs this."""

import json
import unittest
from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread

from starling_client import Space, Unavailable


class UnsyncedNode(BaseHTTPRequestHandler):
    """Has no documents, and says so only to a caller that allows a stale answer."""

    def do_GET(self) -> None:
        if "allow_stale=true" not in self.path:
            status, body = 503, {"code": "joining", "detail": "the space has not synced"}
        elif "/absent?" in self.path:
            status, body = 404, {"code": "unknown-document", "detail": "no such document"}
        else:
            status, body = 200, {"items": []}
        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())


class FirstSync(unittest.TestCase):
    def test_only_a_read_that_allows_stale_data_reports_an_absence(self) -> None:
        server = HTTPServer(("127.0.0.1", 0), UnsyncedNode)
        self.addCleanup(server.server_close)
        Thread(target=server.serve_forever, args=[0.01]).start()
        self.addCleanup(server.shutdown)
        space = Space(f"http://127.0.0.1:{server.server_port}", "shop", retry_s=0)
        for read in [
            lambda **options: space.get("absent", **options),
            lambda **options: space.conflicts("absent", **options),
            lambda **options: [*space.list(**options)],
            lambda **options: [*space.list_conflicts(**options)],
        ]:
            with self.assertRaises(Unavailable) as caught:
                read()
            self.assertTrue(caught.exception.__cause__.joining)
            self.assertFalse(read(allow_stale=True))
