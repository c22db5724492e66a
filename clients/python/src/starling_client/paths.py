"""Puts names into paths. A proxy may merge slashes and resolve `.` and `..`, and so reach another document."""

import json
from urllib.parse import quote

from .errors import Refused


def has_dot_segment(name: str) -> bool:
    """Returns true for a name that only early releases could store."""
    return not {".", ".."}.isdisjoint(name.split("/"))


def in_path(name: str) -> str:
    """Encodes a name, or raises the error with which the node would refuse it."""
    encoded = quote(name, safe="")
    if has_dot_segment(name) or "" in name.split("/"):
        detail = f"the name {name!r} has an empty, `.` or `..` segment"
        raise Refused(400, json.dumps({"code": "bad-document-name", "detail": detail}).encode())
    return encoded
