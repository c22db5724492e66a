"""Waits until other nodes have a client's writes.

Behind a load balancer, a wait can reach a node that lacks the write. So each wait names the heads that it confirms.
"""

import time
from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal
from urllib.parse import quote

from .errors import Refused
from .transport import Request, Transport

# Limits on the writes that are remembered. Older heads may have been pruned.
WRITES_MAX = 10_000
WRITE_AGE_MAX_S = 24 * 3600

Nodes = int | Literal["all"]


@dataclass(frozen=True)
class Confirmation:
    confirmed: bool
    # The names of the other members that have the data, and of those that are not known to have it.
    holders: list[str]
    missing: list[str]


@dataclass
class _Write:
    heads: Sequence[str]
    at: float
    confirmed_by: Nodes | None = None

    def is_recent(self) -> bool:
        return time.monotonic() - self.at < WRITE_AGE_MAX_S


class OwnWrites:
    def __init__(self, transport: Transport, path: str) -> None:
        self._transport = transport
        self._path = path
        # Each access is one atomic call, because a lock could stay held across a fork.
        self._writes: OrderedDict[str, _Write] = OrderedDict()

    def record(self, name: str | None, heads: Sequence[str]) -> None:
        # A socket always leads to the node that made the write.
        if name and heads and not self._transport.node.startswith("unix:"):
            self._writes[name] = _Write(tuple(heads), time.monotonic())
            self._writes.move_to_end(name)
            if len(self._writes) > WRITES_MAX:
                self._writes.popitem(last=False)

    def confirm(self, name: str | None, heads: Sequence[str] | None, nodes: Nodes, timeout_s: float) -> Confirmation:
        if name is not None:
            last = self._writes.get(name)
            return self._wait(name, heads or (last.heads if last and last.is_recent() else None), nodes, timeout_s)
        whole = self._wait(None, heads, nodes, timeout_s)
        for document, write in self._writes.copy().items():
            if whole.confirmed and write.is_recent() and write.confirmed_by != nodes:
                one = self._wait(document, write.heads, nodes, timeout_s)
                if not one.confirmed:
                    return one
                write.confirmed_by = nodes
        return whole

    def _wait(self, name: str | None, heads: Sequence[str] | None, nodes: Nodes, timeout_s: float) -> Confirmation:
        # The route counts this node, and lists it first.
        body = {"doc": name, "nodes": nodes if nodes == "all" else nodes + 1, "timeout_ms": round(timeout_s * 1000)}
        query = {"heads": ",".join(heads) if heads else None}
        request = Request("POST", f"{self._path}/wait", query, body, wait_s=timeout_s)
        answer, _ = self._transport.call(request)
        if name and heads and answer["satisfied"] and "position" not in answer:
            answer = self._wait_on_older_node(name, request, answer)
        if answer is None:
            return Confirmation(False, [], [])
        holders = [member["name"] for member in answer["holders"][1:]]
        missing = [member["name"] for member in answer["missing"] + answer["not_waited_for"]]
        # The route's "all" is satisfied when every other member is away.
        is_alone = nodes == "all" and bool(missing) and not holders
        return Confirmation(answer["satisfied"] and not is_alone, holders, missing)

    def _wait_on_older_node(self, name: str, wait: Request, first: dict[str, Any]) -> Any:
        """Before 0.5.0, a wait ignores the heads. This reads them, between waits that show whether one node answers."""
        second, _ = self._transport.call(replace(wait, body={**wait.body, "nodes": 1, "timeout_ms": 0}))
        read = Request("GET", f"{self._path}/docs/{quote(name, safe='')}", {"at": wait.query["heads"]})
        try:
            self._transport.call(read)
        except Refused as error:
            if error.code in ("unknown-heads", "unknown-document"):
                return None
            raise
        last, _ = self._transport.call(wait)
        is_one_node = first["holders"][:1] == second["holders"][:1] == last["holders"][:1]
        return last if is_one_node or "position" in last else None
