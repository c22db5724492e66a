"""The HTTP API of `starling lab`, for tests. No request is retried, because the lab's writes are not idempotent."""

import http.client
import os
import re
from collections.abc import Mapping
from contextlib import ExitStack
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Literal

from .errors import StarlingError, Unavailable
from .lab_process import hosted
from .space import Space, Written
from .transport import Request, Transport

if TYPE_CHECKING:
    from typing_extensions import Self

# The origin, and the secret as the path.
URL = re.compile(r"(http://[\w.:\[\]-]+)/\w+/?", re.ASCII)


@dataclass(frozen=True)
class LabNode:
    name: str
    group: str
    state: Literal["starting", "running", "paused", "stopped", "failed"]
    # The node's address, `unix:PATH`.
    api: str
    data_dir: str
    error: str | None


@dataclass(frozen=True)
class LabLink:
    a: str
    b: str
    state: Literal["up", "impaired", "slow", "cut"]
    delay_ms: int | None


@dataclass(frozen=True)
class LabStatus:
    """The state of a lab. It omits the URL, so that a failed assertion does not print the secret."""

    scenario: str
    space: str
    nodes: list[LabNode]
    links: list[LabLink]
    # The sets of running nodes that have the same changes.
    agreement: list[list[str]]
    agreed: bool
    error: str | None


@dataclass(frozen=True)
class LabCopy:
    """One node's copy of a document."""

    # None if the node has no such document, or could not be read.
    value: dict[str, Any] | None
    # Each has a `pointer` and its `values`.
    conflicts: list[dict[str, Any]]
    # Why the node could not be read, such as being stopped.
    error: str | None


class Lab:
    """A fleet of real nodes that takes faults on request.

    `Lab()` attaches to the lab at `url` or STARLING_LAB_URL, and `Lab.up()` starts a private one. `a`, `b` and `nodes`
    are a node, a group or `all`. An error response raises `Refused`, and a lab that does not answer `Unavailable`.
    """

    def __init__(self, url: str | None = None) -> None:
        url = os.environ.get("STARLING_LAB_URL") if url is None else url
        if not url:
            raise StarlingError("STARLING_LAB_URL is not set: use `starling lab run`, pass a URL, or call Lab.up()")
        if not (parts := URL.fullmatch(url.strip())):
            raise ValueError("invalid lab URL: use the one that `starling lab status` prints")
        # The address of the lab's web page. It contains a secret.
        self.url = parts[0]
        self._origin = parts[1]
        self._transport = Transport(self.url, token=None, ca_cert=None, retry_s=0)
        self._owned = ExitStack()

    @staticmethod
    def up(scenario: str | os.PathLike[str] | None = None, *, program: str | os.PathLike[str] = "starling") -> "Lab":
        """Starts a private lab from a scenario's name or file. It stops at `close`, or when this process ends."""
        with ExitStack() as stack:
            lab = Lab(stack.enter_context(hosted(program, scenario)))
            lab._owned = stack.pop_all()
        return lab

    def close(self) -> None:
        """Stops a private lab and deletes its data. An attached lab keeps running, with its faults."""
        self._owned.close()

    def __enter__(self) -> "Self":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def status(self) -> LabStatus:
        """Returns the nodes, the links and who agrees with whom."""
        return _status(self._send(Request("GET", "/api/status")))

    def cut(self, a: str, b: str = "all") -> LabStatus:
        """Blocks the links between two sides."""
        return self._control("cut", a=a, b=b)

    def heal(self, a: str = "all", b: str = "all") -> LabStatus:
        """Removes the cuts and delays between two sides."""
        return self._control("heal", a=a, b=b)

    def slow(self, a: str, b: str, delay_s: float) -> LabStatus:
        """Sets the latency in each direction. A delay of 0 undoes it."""
        return self._control("slow", a=a, b=b, delay_ms=round(delay_s * 1000))

    def kill(self, nodes: str) -> LabStatus:
        """Sends SIGKILL. The nodes keep their data."""
        return self._control("kill", nodes=nodes)

    def start(self, nodes: str) -> LabStatus:
        """Starts nodes again with the same data and address."""
        return self._control("start", nodes=nodes)

    def pause(self, nodes: str) -> LabStatus:
        """Sends SIGSTOP."""
        return self._control("pause", nodes=nodes)

    def resume(self, nodes: str) -> LabStatus:
        """Sends SIGCONT."""
        return self._control("resume", nodes=nodes)

    def wait(self, timeout_s: float = 120) -> LabStatus:
        """Waits until the running nodes have the same changes. On timeout, raises `Refused` with `not-agreed`."""
        body = {"timeout_ms": round(timeout_s * 1000)}
        return _status(self._send(Request("POST", "/api/wait", body=body, wait_s=timeout_s)))

    def write(self, node: str, name: str, edit: Mapping[str, Any]) -> Written:
        """Writes on one node. `edit` is `{"op": "put", "value": ...}`, `{"op": "delete"}` or a node's operation."""
        answer = self._send(Request("POST", "/api/write", body={**edit, "node": node, "doc": name}))
        created, conflict = answer.get("created", False), answer.get("conflict", False)
        return Written(answer["heads"], answer["changed"], created, conflict, confirmed=None, value=answer.get("value"))

    def read(self, name: str) -> dict[str, LabCopy]:
        """Reads a document on every node, and returns the copies by node name."""
        items = self._send(Request("GET", "/api/document", {"name": name}))["items"]
        return {
            item["node"]: LabCopy(item.get("value"), item.get("conflicts", []), item.get("error")) for item in items
        }

    def space(self, node: str, *, retry_s: float = 60, at_most_once: bool = True) -> Space:
        """Returns a client for the lab's space on one node."""
        status = self.status()
        addresses = {each.name: each.api for each in status.nodes}
        if node not in addresses:
            raise StarlingError(f"unknown node {node!r}: expected one of {', '.join(addresses)}")
        return Space(addresses[node], status.space, retry_s=retry_s, at_most_once=at_most_once)

    def _control(self, route: str, **body: object) -> LabStatus:
        return _status(self._send(Request("POST", f"/api/{route}", body=body)))

    def _send(self, request: Request) -> Any:
        try:
            return self._transport.attempt(request)[0]
        except (OSError, http.client.HTTPException) as error:
            message = f"the lab at {self._origin} is unavailable: {error}; check that it is still running"
            raise Unavailable(message) from error


def _status(answer: dict[str, Any]) -> LabStatus:
    nodes = [
        LabNode(node["name"], node["group"], node["state"], node["api"], node["data_dir"], node.get("error"))
        for node in answer["nodes"]
    ]
    links = [LabLink(link["a"], link["b"], link["state"], link.get("delay_ms")) for link in answer["links"]]
    return LabStatus(
        answer["scenario"], answer["space"], nodes, links, answer["agreement"], answer["agreed"], answer.get("error")
    )
