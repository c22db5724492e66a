"""Parses Server-Sent Events."""

from collections.abc import Iterable, Iterator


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
