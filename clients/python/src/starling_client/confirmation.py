"""Waits until other nodes have a client's writes.

Behind a load balancer, a wait can reach a node that lacks the write. So each wait names the heads that it confirms.
Where that takes several waits, only the members that are in every answer count.
"""

import time
from collections import OrderedDict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any, Literal

from .errors import Refused, Unconfirmed
from .transport import Request, Transport

if TYPE_CHECKING:
    from .space import Written
    from .transaction import Transaction

# Limits on the writes that are remembered. Older heads may have been pruned.
WRITES_MAX = 10_000
WRITE_AGE_MAX_S = 24 * 3600
# Documents in one wait. With the longest names, they still fit into a request.
WAIT_DOCUMENTS_MAX = 256

# A number of other nodes, every member, or every member that is not away.
Nodes = int | Literal["all", "reachable"]


def default_timeout_s(nodes: Nodes) -> float:
    """Hundreds of leaves need more than a few seconds."""
    return 20.0 if isinstance(nodes, str) else 5.0


@dataclass(frozen=True)
class Confirmation:
    # False only in the result of an `Unconfirmed`.
    confirmed: bool
    # The names of the other members that have the data, and of those that are not known to have it.
    holders: list[str]
    missing: list[str]


def require_confirmed(result: "Written | Transaction", answer: dict[str, Any]) -> None:
    """Raises `Unconfirmed` if a write's answer reports that its `confirm` failed."""
    confirmed = answer.get("confirmed")
    if confirmed and not confirmed["satisfied"]:
        why = _shortfall([member["name"] for member in confirmed["missing"]], confirmed.get("problem"))
        raise Unconfirmed(f"the write is stored on this node, so do not repeat it, but {why}", result)


def _shortfall(missing: Sequence[str], problem: dict[str, Any] | None) -> str:
    if problem:
        return "; ".join(filter(None, [f"the confirmation failed: {problem['detail']}", problem.get("hint")]))
    names = f" (missing: {', '.join(missing)})" if missing else ""
    return f"too few other nodes confirmed in time{names}; call `confirm` to wait again"


@dataclass
class _Write:
    heads: Sequence[str]
    at: float
    # The keys of the nodes that are known to have it.
    holders: frozenset[str] = frozenset()

    def is_recent(self) -> bool:
        return time.monotonic() - self.at < WRITE_AGE_MAX_S


class _Tally:
    """The nodes that are in every answer of one confirmation."""

    def __init__(self, nodes: Nodes) -> None:
        self._nodes = nodes
        # By key. The first is the node that answered first, which is not one of the others.
        self._names: dict[str, str] = {}
        self._common: frozenset[str] | None = None
        self._is_satisfied = True
        self._problem: dict[str, Any] | None = None

    def ask(self, wait: Callable[[Nodes], Any], writes: Iterable[_Write] = ()) -> list[str]:
        """Returns the holders' keys. While other members answer than in the earlier waits, it asks for one more."""
        asked = self._nodes
        while self._is_satisfied:
            answer = wait(asked)
            for member in answer["holders"] + answer["missing"] + answer["not_waited_for"]:
                self._names[member["key"]] = member["name"]
            keys = [member["key"] for member in answer["holders"]]
            common = frozenset(keys) if self._common is None else self._common.intersection(keys)
            self._is_satisfied = answer["satisfied"]
            self._problem = answer.get("problem")
            if not self._is_satisfied or isinstance(self._nodes, str) or len(common) > self._nodes:
                self._common = common
                for write in writes if self._is_satisfied else ():
                    write.holders = write.holders.union(keys)
                return keys
            asked = len(keys)
        self._common = frozenset()
        return []

    def result(self) -> Confirmation:
        """Raises `Unconfirmed` unless enough nodes have everything."""
        common = self._common or frozenset()
        others = [*self._names.items()][1:]
        holders = [name for key, name in others if key in common]
        missing = [name for key, name in others if key not in common]
        # The route's "reachable" is satisfied when every other member is away.
        is_alone = self._nodes == "reachable" and bool(missing) and not holders
        confirmation = Confirmation(self._is_satisfied and not is_alone, holders, missing)
        if not confirmation.confirmed:
            raise Unconfirmed(_shortfall(missing, self._problem), confirmation)
        return confirmation


class OwnWrites:
    def __init__(self, transport: Transport, path: str, list_documents: Callable[[], Iterable[dict[str, Any]]]) -> None:
        self._transport = transport
        self._path = path
        self._list_documents = list_documents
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
        tally = _Tally(nodes)
        if name is None and not heads:
            pending = [*self._confirm_space(tally, timeout_s).items()]
            for start in range(0, len(pending), WAIT_DOCUMENTS_MAX):
                self._confirm_writes(tally, dict(pending[start : start + WAIT_DOCUMENTS_MAX]), timeout_s)
        else:
            last = self._writes.get(name or "")
            heads = heads or (last.heads if last and last.is_recent() else None)
            tally.ask(partial(self._wait, name, heads, timeout_s=timeout_s))
        return tally.result()

    def _confirm_space(self, tally: _Tally, timeout_s: float) -> dict[str, _Write]:
        """Waits for the whole space, and returns the writes that its holders may still lack."""
        writes = {name: write for name, write in self._writes.copy().items() if write.is_recent()}
        earlier = {name: write.holders for name, write in writes.items()}
        try:
            node, *_ = tally.ask(partial(self._wait, None, None, timeout_s=timeout_s))
        except Refused as error:
            if error.code != "not-allowed":
                raise
            # For a token with a prefix, the documents that it can list stand for the space.
            writes = {item["name"]: _Write(item["heads"], 0) for item in self._list_documents()} | writes
            if not writes:
                raise
            return writes
        return {name: write for name, write in writes.items() if node not in earlier[name]}

    def _confirm_writes(self, tally: _Tally, writes: dict[str, _Write], timeout_s: float) -> None:
        docs = [{"doc": name, "heads": write.heads} for name, write in writes.items()]

        def wait(nodes: Nodes) -> Any:
            return self._transport.call(self._request({"docs": docs}, nodes, timeout_s))[0]

        tally.ask(wait, writes.values())

    def _request(self, subject: dict[str, object], nodes: Nodes, timeout_s: float) -> Request:
        # The route counts this node, and lists it first.
        asked = nodes if isinstance(nodes, str) else nodes + 1
        body = {**subject, "nodes": asked, "timeout_ms": round(timeout_s * 1000)}
        return Request("POST", f"{self._path}/wait", body=body, wait_s=timeout_s)

    def _wait(self, name: str | None, heads: Sequence[str] | None, nodes: Nodes, timeout_s: float) -> Any:
        request = self._request({"doc": name}, nodes, timeout_s)
        request.query = {"heads": ",".join(heads) if heads else None}
        return self._transport.call(request)[0]
