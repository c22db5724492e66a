"""A minimal client for a node's Unix socket, with the standard library only."""

import http.client
import json
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from typing import Any
from urllib.parse import quote, urlencode

RETRYABLE = (OSError, http.client.HTTPException)


class Space:
    def __init__(self, socket_path: str, name: str) -> None:
        self.socket_path = socket_path
        self.path = f"/v1/spaces/{quote(name, safe='')}"

    @contextmanager
    def request(self, method: str, path: str, body: str | None = None) -> Iterator[http.client.HTTPResponse]:
        with closing(http.client.HTTPConnection("localhost")) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(45)  # An idle watch gets a comment every 15 seconds.
            connection.sock.connect(self.socket_path)
            connection.request(method, self.path + path, body)
            response = connection.getresponse()
            if response.status >= 400:
                detail = json.load(response)["detail"]
                may_pass = response.status >= 500 or detail.startswith("not joined yet")
                raise (ConnectionError if may_pass else ValueError)(detail)
            yield response

    def keep_alive(self, name: str, value: Any, ttl_seconds: int) -> None:
        """Refreshes an expiring entry forever."""
        while True:
            try:
                with self.request("PUT", f"/docs/{quote(name)}?ttl={ttl_seconds}s", json.dumps(value)):
                    pause = ttl_seconds / 3
            except RETRYABLE as error:
                print(f"retrying: {error}", file=sys.stderr)
                pause = 1
            time.sleep(pause)

    def follow(self, prefix: str) -> Iterator[dict[str, Any]]:
        """Yields all values under a prefix, at first and after each change. Each connection reads them anew."""
        query = urlencode({"prefix": prefix, "initial": "true", "entries": "true"})
        while True:
            values: dict[str, Any] = {}
            synced = False
            try:
                with self.request("GET", f"/watch?{query}") as response:
                    for line in response:
                        synced = synced or line == b"event: synced\n"
                        if not (line.startswith(b"data: ") and line.endswith(b"\n")):
                            continue
                        event = json.loads(line[6:])
                        if "value" in event:
                            values[event["name"].removeprefix(prefix)] = event["value"]
                        elif "name" in event:
                            values.pop(event["name"].removeprefix(prefix), None)
                        if synced:
                            yield dict(values)
            except RETRYABLE as error:
                print(f"reconnecting: {error}", file=sys.stderr)
            time.sleep(1)
