"""Parses Server-Sent Events, and reads the values that they omit."""

from collections.abc import Iterable, Iterator
from typing import Any

from .errors import Refused
from .transport import Request, Transport


def events(lines: Iterable[bytes]) -> Iterator[dict[str, str]]:
    """Yields the fields of each complete event. The node writes each field on one line."""
    fields: dict[bytes, bytes] = {}
    for line in lines:
        if line in (b"\n", b"\r\n"):
            yield {name.decode(): value.decode() for name, value in fields.items()}
            fields = {}
        else:
            name, _, value = line.partition(b":")
            fields[name] = value.strip()


def read_omitted_value(transport: Transport, path: str, heads: str | None) -> Any:
    """Reads a value that is too large for an event: at its heads, or else the current one. None if it is gone."""
    try:
        return transport.attempt(Request("GET", path, {"at": heads or None}))[0]
    except Refused as error:
        if heads and not transport.is_transient(error):
            return read_omitted_value(transport, path, None)
        if error.code in ("unknown-document", "unknown-space"):
            return None
        raise
