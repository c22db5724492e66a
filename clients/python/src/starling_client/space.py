"""Reads, writes, listings and expiring entries of one space."""

import builtins
import os
import uuid
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, replace
from functools import partial
from typing import TYPE_CHECKING, Any, TypedDict
from urllib.parse import unquote

from .batch import BatchResult, send
from .changes import Change
from .conditional import as_line, as_write_answer, without_line
from .confirmation import Confirmation, Nodes, OwnWrites, default_timeout_s, require_confirmed
from .conflicts import Conflict, parse_conflict
from .encoding import as_object
from .errors import BatchFailed, Refused
from .follower import HOLD_DEFAULT_S, Follower, FollowOptions
from .paths import has_dot_segment, in_path
from .registration import registered
from .repeats import is_unrepeatable
from .replication import Freshness, is_ready, read_freshness
from .transaction import Transaction, parse_transaction
from .transport import Request, Token, Transport
from .watch import Watch, WatchOptions

if TYPE_CHECKING:
    from typing_extensions import Unpack

# The default of `resolve`, in which None is a value.
_SHOWN = object()


@dataclass(frozen=True)
class Document:
    value: dict[str, Any]
    # The version that was read, for `base` and `if_heads`. Empty for an expiring entry.
    heads: list[str]


@dataclass(frozen=True)
class Item:
    name: str
    heads: list[str]
    # The author (a key) and time (RFC 3339, by the author's clock) of the last change that the node stored.
    author: str | None
    modified: str | None
    # None unless values were requested.
    value: dict[str, Any] | None
    # None for a document.
    ttl_ms: int | None


@dataclass(frozen=True)
class Written:
    """A write that is durable on the node. Its heads may include other writers' changes, so they are no `base`."""

    heads: list[str]
    changed: bool
    created: bool
    # True if a write from a base clashed with a later change.
    conflict: bool
    # None without `confirm`. False only in the result of an `Unconfirmed`.
    confirmed: bool | None
    # After a put with a base: the base for the same editor's next put. If it is None, read the document again.
    base: list[str] | None = None
    # After an increment: the counter's new value on this node.
    value: int | None = None


class CommitOptions(TypedDict, total=False):
    """The options that single writes and transactions share."""

    # Wait up to `confirm_s` until this many other nodes have the write, or else raise `Unconfirmed`.
    confirm: Nodes
    confirm_s: float
    # A line for the history.
    message: str
    # The idempotency key. Default: a random one, which covers the retries of this call.
    request_id: str | None


class WriteOptions(CommitOptions, total=False):
    # Write only if the document has these heads on this node.
    if_heads: Sequence[str]
    # Write only if the document does not exist on this node. The write loses to concurrent ordinary ones.
    if_absent: bool


class Space:
    """One space on one node. It is safe to use from several threads.

    `node` is `unix:PATH`, `http://HOST:PORT` or `https://HOST:PORT`. `ca_cert` is a PEM file to trust in place of the
    system's certificates. A call retries for `retry_s` seconds and then raises `Unavailable`. An error response raises
    `Refused`. A `token` that is a function is called for each request, and a 401 is then retried.

    Until the node's first sync of the space, a listing or a read of an absent document is retried too. With
    `allow_stale`, it returns what the node has.

    A write that is conditional or can apply twice, such as an increment, raises `Unavailable` if it may have been
    applied and the node that gets its retry does not know it. With `at_most_once=False`, that node applies it again.

    A proxy's 429, 502, 503 and 504 are retried too. After its other 5xx, a read is retried and a write raises
    `Unavailable`. One attempt fails after 45 s of silence, whatever `retry_s` is. Bytes, awaitables and NaN in a value
    raise an error before anything is sent. If `name` is a pattern such as `site-*`, only `follow` and `watch` work.
    """

    def __init__(
        self,
        node: str,
        name: str,
        *,
        token: Token | None = None,
        ca_cert: str | os.PathLike[str] | None = None,
        retry_s: float = 60,
        at_most_once: bool = True,
    ) -> None:
        self._transport = Transport(node, token, ca_cert, retry_s, at_most_once=at_most_once)
        self._path = f"/v1/spaces/{in_path(name)}"
        self._own_writes = OwnWrites(self._transport, self._path, partial(self._items, "docs", {}))

    def get(self, name: str, *, allow_stale: bool = False) -> Document | None:
        """Reads a document or an entry. Returns None if there is neither."""
        if has_dot_segment(name) and (stored := self._listed(name)):
            return stored
        request = Request("GET", self._route("docs", name), {"allow_stale": allow_stale})
        try:
            value, headers = self._transport.call(request)
        except Refused as error:
            if error.code == "unknown-document":
                return None
            raise
        if "Starling-Heads" in headers or "ETag" not in headers:
            return Document(value, [head for head in headers.get("Starling-Heads", "").split(",") if head])
        # The heads did not fit into the header. A listing has them, with the value of the same version.
        return self._listed(name)

    def _listed(self, name: str) -> Document | None:
        """Reads a stored document without its name in the path, and without waiting for a first sync."""
        query = {"prefix": name, "values": True, "limit": 1, "allow_stale": True}
        try:
            page, _ = self._transport.call(Request("GET", f"{self._path}/docs", query))
        except Refused as error:
            if error.code == "bad-request":
                return None
            raise
        return next((Document(item["value"], item["heads"]) for item in page["items"] if item["name"] == name), None)

    def list(
        self,
        prefix: str = "",
        *,
        where: str | None = None,
        values: bool = False,
        entries: bool = False,
        allow_stale: bool = False,
    ) -> Iterator[Item]:
        """Yields the documents under a prefix in order of name, through all pages."""
        query = {"prefix": prefix, "where": where, "values": values, "entries": entries, "allow_stale": allow_stale}
        for item in self._items("docs", query):
            yield Item(item["name"], item["heads"], *map(item.get, ["author", "modified", "value", "ttl_ms"]))

    def put(
        self,
        name: str,
        value: Mapping[str, Any],
        *,
        base: Sequence[str] | None = None,
        **options: "Unpack[WriteOptions]",
    ) -> Written:
        """Writes a document. With the heads that you read as `base`, changes made since then are kept."""
        body = as_object(value)
        if line := as_line({"op": "put", "doc": name, "value": body}, options, base):
            return self._write_line(line, options, base)
        request = Request("PUT", self._route("docs", name), {"base": _joined(base)}, body)
        return self._write(request, options)

    def merge(self, name: str, patch: Mapping[str, Any], **options: "Unpack[WriteOptions]") -> Written:
        """Applies a merge patch (RFC 7396), in which None removes a field."""
        kind = {"Content-Type": "application/merge-patch+json"}
        return self._write(Request("PATCH", self._route("docs", name), body=as_object(patch), headers=kind), options)

    def patch(self, name: str, steps: Sequence[Mapping[str, Any]], **options: "Unpack[WriteOptions]") -> Written:
        """Applies a JSON Patch (RFC 6902) atomically."""
        kind = {"Content-Type": "application/json-patch+json"}
        request = Request("PATCH", self._route("docs", name), body=steps, headers=kind)
        request.is_unrepeatable = is_unrepeatable({"op": "patch", "patch": steps})
        return self._write(request, options)

    def set(
        self,
        name: str,
        pointer: str,
        value: object,
        *,
        always: bool = False,
        wins: bool = False,
        **options: "Unpack[WriteOptions]",
    ) -> Written:
        """Replaces one value. Of concurrent writes to a field, the later wins.

        A scalar is recorded even if the field already has it, so use `merge` in a loop or a watcher. With `always`,
        any value is. With `wins`, it also beats concurrent ordinary writes that are later.
        """
        operation = {"op": "set", "pointer": pointer, "value": value}
        query = {"always": always, "wins": wins}
        return self._write(replace(self._operation(name, operation), query=query), options)

    def increment(self, name: str, pointer: str, by: int = 1, **options: "Unpack[WriteOptions]") -> Written:
        """Adds to a counter, and creates it if it is absent. The result has its new `value` on this node."""
        operation = {"op": "increment", "pointer": pointer, "by": by}
        return self._write(self._operation(name, operation), options)

    def delete(self, name: str, **options: "Unpack[WriteOptions]") -> Written:
        """Deletes a document."""
        if line := as_line({"op": "delete", "doc": name}, options):
            return self._write_line(line, options)
        if has_dot_segment(name) and self._listed(name):
            return self._write_line({"op": "delete", "doc": name}, options)
        return self._write(Request("DELETE", self._route("docs", name)), options)

    def batch(
        self,
        lines: Iterable[Mapping[str, Any]],
        *,
        message: str | None = None,
        always: bool = False,
        wins: bool = False,
        request_id: str | None = None,
    ) -> builtins.list[BatchResult]:
        """Applies lines such as `{"op": "put", "doc": name, "value": value}`, each as a separate write.

        Returns one result for each line, in order. If any fails, the others are applied and `BatchFailed` is raised.
        Each request carries at most 256 lines or 512 KiB. `always` and `wins` apply to each `set` line.
        """
        headers = {"Content-Type": "application/x-ndjson", "Idempotency-Key": request_id or uuid.uuid4().hex}
        query = {"message": message, "always": always, "wins": wins}
        request = Request("POST", f"{self._path}/batch", query, headers=headers)
        results = send(self._transport, request, lines)
        for result in results:
            self._own_writes.record(result.name, result.heads)
        if any(result.error for result in results):
            raise BatchFailed(results)
        return results

    def transact(self, lines: Iterable[Mapping[str, Any]], **options: "Unpack[CommitOptions]") -> Transaction:
        """Stores all of the lines on this node, or none. Other nodes can receive them one by one.

        A line is as in `batch`, with an optional `if_heads` or `if_absent` and no `base`. The limits are 1,024
        documents, each named once, and 8 MiB. A line that fails raises `Refused` with its `line`.
        """
        _refuse_unknown(CommitOptions, options)
        answer = self._commit(self._transaction([*map(as_object, lines)]), options)
        transaction = parse_transaction(answer)
        for result in transaction.results:
            self._own_writes.record(result.name, result.heads)
        require_confirmed(transaction, answer)
        return transaction

    def conflicts(self, name: str, *, allow_stale: bool = False) -> builtins.list[Conflict]:
        """Returns the open conflicts of a document. An absent document has none."""
        request = Request("GET", self._route("conflicts", name), {"allow_stale": allow_stale})
        try:
            answer, _ = self._transport.call(request)
        except Refused as error:
            if error.code == "unknown-document":
                return []
            raise
        return [parse_conflict(name, item, answer.get("wins", ())) for item in answer["items"]]

    def list_conflicts(self, prefix: str = "", *, allow_stale: bool = False) -> Iterator[Conflict]:
        """Yields the open conflicts under a prefix, through all pages."""
        for page in self._pages("conflicts", {"prefix": prefix, "allow_stale": allow_stale}):
            for item in page["items"]:
                yield parse_conflict(item["doc"], item, page.get("wins", ()))

    def resolve(self, name: str, pointer: str, value: object = _SHOWN, **options: "Unpack[WriteOptions]") -> Written:
        """Ends a conflict with `value`, or with the value that a read shows."""
        operation = {"op": "resolve", "pointer": pointer, **({} if value is _SHOWN else {"value": value})}
        return self._write(self._operation(name, operation), options)

    def confirm(
        self,
        name: str | None = None,
        *,
        nodes: Nodes = 1,
        timeout_s: float | None = None,
        heads: Sequence[str] | None = None,
    ) -> Confirmation:
        """Waits until `nodes` other nodes have this node's version of a document, or of the whole space.

        That version must include `heads`: by default, those of this object's last write to each document. Only a
        node that has everything counts. With a token for a prefix, the documents under it stand for the space.

        `nodes` is a number, "all" for every member, or "reachable" for those that are not away. A wait that fails
        raises `Unconfirmed`, and so does "reachable" if every other member is away.
        """
        wait_s = default_timeout_s(nodes) if timeout_s is None else timeout_s
        return self._own_writes.confirm(name, heads, nodes, wait_s)

    def is_ready(self) -> bool:
        """Returns true if the node answers and has caught up with its fleet since it started."""
        return is_ready(self._transport)

    def freshness(self) -> Freshness:
        """Reports how old the node's copy of the space is."""
        return read_freshness(self._transport, self._path)

    def put_entry(self, name: str, value: Mapping[str, Any], ttl_s: float) -> None:
        """Puts an expiring entry once. A TTL of 0 removes it."""
        self._transport.call(self._entry(name, value, ttl_s))

    def register(self, name: str, value: Mapping[str, Any], ttl_s: float) -> AbstractContextManager[None]:
        """Keeps an expiring entry alive during a `with` block, and removes it at the end.

        After a fork, only the parent refreshes and removes it.
        """
        return registered(self._transport, self._entry(name, value, ttl_s), ttl_s)

    def follow(
        self,
        prefix: str = "",
        *,
        where: str | None = None,
        local: bool = False,
        on_change: Callable[[builtins.list[Change]], object] | None = None,
        hold_s: float = HOLD_DEFAULT_S,
    ) -> Follower:
        """Loads the documents and entries under a prefix into a local copy that stays current until it is closed.

        It shows only states of its node, with whole transactions. It waits up to `hold_s` for the rest of another node's
        transaction, and then shows the part with `is_whole` false.

        With `local`, it returns what the node has even if the node is still waiting for its peers. `on_change` receives
        the changes after that first state, on the follower's thread. Its exceptions are only logged, and each changed
        document costs one request for `conflict`. After a fork, both processes follow and call it.

        With a pattern of spaces, each name starts with its space, as in `site-1/flags/a`, and a second space of that
        name adds `@` and the start of its ID. The documents of a space that the node leaves are kept.

        Once it has its first state, the follower reconnects after any error from a proxy. Until then, a 4xx other than
        408 and 429 is final.
        """
        return Follower(self._transport, self._path, FollowOptions(prefix, where, local, on_change, hold_s))

    def watch(self, prefix: str = "", since: str | None = None, initial: bool = False) -> Watch:
        """Yields the changes of the documents under a prefix, to `for` or `async for`, until it is closed or dropped.

        It starts after the position `since`. Without one, it starts with the existing documents if `initial` is set,
        and otherwise at the first read, which returns `synced`. A slow or resumed watch gets only each document's
        latest version.

        A read raises `Unavailable` if the first connection takes over `retry_s`. Later outages have no limit.
        """
        return Watch(self._transport, self._path, WatchOptions(prefix, since, initial))

    def _items(self, kind: str, query: Mapping[str, object]) -> Iterator[dict[str, Any]]:
        for page in self._pages(kind, query):
            yield from page["items"]

    def _pages(self, kind: str, query: Mapping[str, object]) -> Iterator[dict[str, Any]]:
        while True:
            page, _ = self._transport.call(Request("GET", f"{self._path}/{kind}", query))
            yield page
            if "next" not in page:
                return
            query = {**query, "after": page["next"]}

    def _route(self, kind: str, name: str) -> str:
        return f"{self._path}/{kind}/{in_path(name)}"

    def _operation(self, name: str, operation: Mapping[str, Any]) -> Request:
        return Request("POST", self._route("ops", name), body=operation, is_unrepeatable=is_unrepeatable(operation))

    def _transaction(self, writes: Sequence[Mapping[str, Any]]) -> Request:
        request = Request("POST", f"{self._path}/transactions", body={"writes": writes})
        request.is_unrepeatable = any(map(is_unrepeatable, writes))
        return request

    def _entry(self, name: str, value: Mapping[str, Any], ttl_s: float) -> Request:
        return Request("PUT", self._route("docs", name), {"ttl": _duration(ttl_s)}, as_object(value))

    def _write(self, request: Request, options: WriteOptions) -> Written:
        _refuse_unknown(WriteOptions, options)
        request.query = {**request.query, "if_heads": _joined(options.get("if_heads"))}
        if options.get("if_absent"):
            request.headers = {**request.headers, "If-None-Match": "*"}
        request.is_unrepeatable |= is_unrepeatable(options)
        answer = self._commit(request, options)
        return self._written(unquote(request.path.rpartition("/")[2]), answer)

    def _write_line(self, line: Mapping[str, Any], options: WriteOptions, base: Sequence[str] | None = None) -> Written:
        _refuse_unknown(WriteOptions, options)
        try:
            answer = self._commit(self._transaction([line]), options)
        except Refused as error:
            raise without_line(error) from None
        return self._written(line["doc"], as_write_answer(answer, line, base))

    def _written(self, name: str, answer: dict[str, Any]) -> Written:
        self._own_writes.record(name, answer["heads"])
        written = Written(
            answer["heads"],
            answer["changed"],
            answer.get("created", False),
            answer.get("conflict", False),
            answer.get("confirmed", {}).get("satisfied"),
            answer.get("base"),
            answer.get("value"),
        )
        require_confirmed(written, answer)
        return written

    def _commit(self, request: Request, options: CommitOptions) -> Any:
        query = {**request.query, "message": options.get("message")}
        if "confirm" in options:
            request.wait_s = options.get("confirm_s", default_timeout_s(options["confirm"]))
            query.update(confirm=options["confirm"], timeout=_duration(request.wait_s))
        headers = {**request.headers, "Idempotency-Key": options.get("request_id") or uuid.uuid4().hex}
        answer, _ = self._transport.call(replace(request, query=query, headers=headers))
        return answer


def _refuse_unknown(kind: type, options: Mapping[str, object]) -> None:
    """A misspelt precondition must not become an unconditional write."""
    if unknown := options.keys() - kind.__annotations__.keys():
        raise TypeError(f"unknown write option {min(unknown)!r}: see {kind.__name__}")


def _joined(heads: Sequence[str] | None) -> str | None:
    return None if heads is None else ",".join(heads)


def _duration(seconds: float) -> str:
    return f"{round(seconds * 1000)}ms"
