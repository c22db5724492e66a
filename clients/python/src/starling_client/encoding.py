"""Encodes JSON. Bytes, awaitables and NaN raise an error."""

import json
from collections.abc import Awaitable, Mapping
from typing import Any


def encode(value: object) -> bytes:
    return json.dumps(value, allow_nan=False, ensure_ascii=False, separators=(",", ":")).encode()


def as_object(value: Mapping[str, Any]) -> dict[str, Any]:
    """Copies a mapping. `dict` alone would take empty bytes or a finished future for an empty document."""
    if isinstance(value, bytes | bytearray | memoryview | Awaitable):
        raise TypeError(f"cannot write {type(value).__name__} as a document: use a dict")
    return dict(value)
