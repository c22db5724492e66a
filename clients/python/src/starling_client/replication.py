"""How a node's copy of a space relates to those of the other members."""

from dataclasses import dataclass
from typing import Any, Literal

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


@dataclass(frozen=True)
class Confirmation:
    confirmed: bool
    # The names of the other members that have the data, and of those that are not known to have it.
    holders: list[str]
    missing: list[str]


def read_freshness(transport: Transport, path: str) -> Freshness:
    members = transport.call(Request("GET", f"{path}/members"))[0]["items"]
    others = [member for member in members if member["state"] != "self"]
    last_sync = _last_sync(transport, path)
    matches = [last_sync, *(member for member in others if member.get("in_sync"))]
    age_s = min((match["age_ms"] / 1000 for match in matches if "age_ms" in match), default=None)
    return Freshness(age_s, last_sync.get("state"), len(others), sum(member.get("connected", 0) for member in others))


def await_confirmation(
    transport: Transport, path: str, name: str | None, nodes: int | Literal["all"], timeout_s: float
) -> Confirmation:
    # The route counts this node, and lists it first.
    body = {"doc": name, "nodes": nodes if nodes == "all" else nodes + 1, "timeout_ms": round(timeout_s * 1000)}
    answer, _ = transport.call(Request("POST", f"{path}/wait", body=body, wait_s=timeout_s))
    holders = [member["name"] for member in answer["holders"][1:]]
    missing = [member["name"] for member in answer["missing"] + answer["not_waited_for"]]
    # The route's "all" is satisfied when every other member is away.
    is_alone = nodes == "all" and bool(missing) and not holders
    return Confirmation(answer["satisfied"] and not is_alone, holders, missing)


def _last_sync(transport: Transport, path: str) -> dict[str, Any]:
    try:
        status, _ = transport.call(Request("GET", "/v1/status"))
    except Refused as error:
        if error.status == 403:
            return {}
        raise
    space = transport.call(Request("GET", path))[0]["id"]
    return next((item for item in status.get("freshness", []) if item["space"] == space), {})
