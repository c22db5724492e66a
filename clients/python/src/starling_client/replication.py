"""How a node's copy of a space relates to those of the other members."""

from dataclasses import dataclass
from http.client import HTTPException
from typing import Any

from .errors import Refused
from .transport import Request, Transport


@dataclass(frozen=True)
class Freshness:
    # Time since the copy was last known to have everything that another member had. None if that is unknown.
    age_s: float | None
    # `confirmed`, `unconfirmed`, `waiting` or `assumed`. None if the token may not read the node's status.
    state: str | None
    # The number of other members, and how many of them are connected to the node.
    others: int
    connected: int


def read_freshness(transport: Transport, path: str) -> Freshness:
    members = transport.call(Request("GET", f"{path}/members", {"gone": "false"}))[0]["items"]
    others = [member for member in members if member["state"] != "self"]
    last_sync = _last_sync(transport, path)
    matches = [last_sync, *(member for member in others if member.get("in_sync"))]
    age_s = min((match["age_ms"] / 1000 for match in matches if "age_ms" in match), default=None)
    return Freshness(age_s, last_sync.get("state"), len(others), sum(member.get("connected", 0) for member in others))


def is_ready(transport: Transport) -> bool:
    try:
        transport.read(Request("GET", "/readyz"))
    except (Refused, OSError, HTTPException):
        return False
    return True


def _last_sync(transport: Transport, path: str) -> dict[str, Any]:
    try:
        status, _ = transport.call(Request("GET", "/v1/status"))
    except Refused as error:
        if error.status == 403:
            return {}
        raise
    space = transport.call(Request("GET", path))[0]["id"]
    return next((item for item in status.get("freshness", []) if item["space"] == space), {})
