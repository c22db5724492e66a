"""The client's errors, and which of them are worth a retry."""

import http.client
import json
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from .batch import BatchResult
    from .confirmation import Confirmation
    from .space import Written
    from .transaction import Transaction

# A timed-out request, a busy or stopping node, and a proxy that cannot reach the node.
TRANSIENT_STATUSES = (408, 502, 503, 504)


class StarlingError(Exception):
    """The base of this package's errors."""


class Refused(StarlingError):
    """An error response. Match on `code`, which is None if the response came from a proxy."""

    def __init__(self, status: int, body: bytes, retry_after: str | None = None) -> None:
        super().__init__(status, body)
        try:
            problem = json.loads(body)
        except ValueError:
            problem = None
        if not (isinstance(problem, dict) and "code" in problem and "detail" in problem):
            problem = {"detail": f"HTTP {status} from a server that is not a node", "hint": "check the URL and proxy"}
        self.status = status
        self.code: str | None = problem.get("code")
        self.detail: str = problem["detail"]
        self.hint: str | None = problem.get("hint")
        # True if the node has not finished its first sync of the space.
        self.joining: bool = problem.get("joining", False) or self.code == "joining"
        # The line of a transaction that was refused, counted from 1.
        self.line: int | None = problem.get("line")
        # The prefix of the rule in `.starling-rules` that refused the write.
        self.rule: str | None = problem.get("rule")
        # The header `Retry-After`, as it was received.
        self.retry_after = retry_after

    def __str__(self) -> str:
        return ": ".join(filter(None, [self.code, self.detail])) + (f"; {self.hint}" if self.hint else "")


class Unavailable(StarlingError):
    """The node gave no final answer. A write may have been applied.

    Repeating it with this `request_id` is safe only on the same node. Another node would apply it again.
    """

    def __init__(self, message: str, request_id: str | None = None) -> None:
        super().__init__(message)
        self.request_id = request_id


class Unconfirmed(StarlingError):
    """Too few other nodes confirmed a write or a wait. The write is stored and still replicates, so do not repeat it.

    `result` is what the call would have returned, with `confirmed` false.
    """

    def __init__(self, message: str, result: "Written | Transaction | Confirmation") -> None:
        super().__init__(message, result)
        self.result = result

    def __str__(self) -> str:
        return str(self.args[0])


class BatchFailed(StarlingError):
    """Some lines of a batch failed. The others are stored, so do not repeat the whole batch.

    `results` has one item for each line, in order. Those that failed have an `error`.
    """

    def __init__(self, results: "list[BatchResult]") -> None:
        super().__init__(results)
        self.results = results

    def __str__(self) -> str:
        failed = [f"line {number}: {result.error}" for number, result in enumerate(self.results, 1) if result.error]
        summary = f"{len(failed)} of {len(self.results)} lines failed, and any others are stored"
        return f"{summary}; see `results` before you write again; {failed[0]}"


class Waiting(StarlingError):
    """Why a node does not report a follower as current yet. It is a follower's `reason`, and is never raised."""

    def __init__(self, spaces: list[str], entries: bool) -> None:
        super().__init__(spaces, entries)
        # The names of the spaces that have not finished their first sync.
        self.spaces = spaces
        # True if expiring entries may still return after the node's start.
        self.entries = entries

    @classmethod
    def from_event(cls, data: dict[str, Any]) -> "Waiting":
        return cls(data.get("spaces", []), data.get("entries", False))

    def __str__(self) -> str:
        causes = [f"the first sync of {', '.join(self.spaces)}"] if self.spaces else []
        if self.entries:
            causes.append("expiring entries that may return")
        return f"the node is waiting for {' and '.join(causes) or 'its peers'}"


def is_transient(error: BaseException) -> bool:
    """Returns true if the same request may succeed later without an operator's help."""
    if isinstance(error, Refused):
        return error.status in TRANSIENT_STATUSES or error.joining or is_rate_limit(error) or is_proxy_fault(error)
    if isinstance(error, ssl.SSLCertVerificationError | PermissionError):
        return False
    return isinstance(error, OSError | http.client.HTTPException)


def is_rate_limit(error: Exception) -> bool:
    """Returns true for a proxy's 429."""
    return isinstance(error, Refused) and error.code is None and error.status == 429


def is_proxy_fault(error: Exception) -> bool:
    """Returns true for a proxy's 5xx that does not just mean an unreachable node, such as 500 or 524."""
    if not isinstance(error, Refused) or error.code is not None:
        return False
    return error.status >= 500 and error.status not in TRANSIENT_STATUSES


@contextmanager
def before_sending() -> Iterator[None]:
    """Marks the block's errors for `may_have_applied`. Their type cannot tell: a timeout can come at any point."""
    try:
        yield
    except OSError as error:
        vars(error)["_is_unsent"] = True
        raise


def may_have_applied(error: Exception) -> bool:
    """Returns false if a transient error shows that its attempt wrote nothing."""
    if isinstance(error, Refused):
        return error.status >= 500 and not error.joining and error.code != "busy"
    return "_is_unsent" not in vars(error)


def suggests_stale_connection(error: Exception) -> bool:
    """Takes an error on a kept connection. Some proxies send a 408 when they close an idle one."""
    if isinstance(error, Refused):
        return error.status == 408
    return isinstance(error, OSError | http.client.HTTPException) and "_is_unsent" not in vars(error)


def precedes_request_id(error: Exception) -> bool:
    """Returns true if a final error can arise before the node looks up the request ID of an earlier attempt."""
    return not isinstance(error, Refused) or error.code is None or error.status in (401, 403)
