"""What a follower tells its change callback."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass

from .errors import Refused
from .local_copy import Applied, Value
from .transport import Request, Transport

log = logging.getLogger(__package__)


@dataclass(frozen=True)
class Change:
    """A new version of a document or entry. The value can equal the previous one, as when a conflict opens."""

    name: str
    # None if it is absent.
    value: Value | None
    previous: Value | None
    # True if the document has an open conflict, and None if the node could not be asked.
    conflict: bool | None


def describe(transport: Transport, applied: Sequence[Applied]) -> list[Change]:
    """Makes one request for each document, but none after a failure, because each could take until its timeout."""
    changes, is_reachable = [], True
    for item in applied:
        path = item.update.conflicts_path
        conflict = None if path else False
        if path and is_reachable:
            conflict = _has_conflict(transport, path)
            is_reachable = conflict is not None
        changes.append(Change(item.name, item.update.value, item.previous, conflict))
    return changes


def _has_conflict(transport: Transport, path: str) -> bool | None:
    try:
        return bool(transport.attempt(Request("GET", path))[0]["items"])
    except Exception as error:  # noqa: BLE001 - The change is reported even if this read fails.
        if isinstance(error, Refused) and error.code in ("unknown-document", "joining"):
            return False
        log.warning("cannot read %s: %s", path, error)
        return None
