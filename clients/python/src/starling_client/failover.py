"""Keeps a follower from going back in time when its watch moves to a node that is behind.

Where the new node's version differs, its update is held back until it includes the heads that the follower has shown.
Heads can vanish for good, so the wait is limited. A node that was restored keeps its key, and is followed at once.
So is one whose fleet was started anew.
"""

import logging
import time
from dataclasses import dataclass, replace
from functools import cache
from typing import Any
from urllib.parse import quote

from .errors import Refused, StarlingError
from .local_copy import Update, Version
from .transport import Request, Transport

HOLD_MAX_S = 300
# Least time between two checks of all held documents. An event for one of them is checked at once.
REVIEW_PERIOD_S = 10
# Most deletions whose heads are remembered. The oldest are dropped.
DELETIONS_MAX = 10_000

log = logging.getLogger(__package__)


@dataclass(frozen=True)
class Review:
    node: str | None
    released: dict[str, Update]
    held: dict[str, Update]
    covers_all: bool


class Failover:
    def __init__(self, transport: Transport, where: str | None) -> None:
        self._transport = transport
        self._where = where
        self._node: str | None = None
        self._documents: dict[str, Version] = {}
        self._deletions: dict[str, Version] = {}
        self._held: dict[str, Update] = {}
        self._held_since = 0.0
        self._reviewed_at = 0.0

    @property
    def reason(self) -> Exception | None:
        count = len(self._held)
        return StarlingError(f"the node is behind the last one in {count} document(s)") if count else None

    def review(self, updates: dict[str, Update], node: str | None, *, is_new_state: bool) -> Review:
        """Decides which updates to show. It makes requests but changes nothing, so it needs no lock and may fail."""
        covers_all = is_new_state or time.monotonic() - self._reviewed_at > REVIEW_PERIOD_S
        is_switch = is_new_state and (node is None or node != self._node or bool(self._held))
        if is_switch:
            updates = dict.fromkeys(self._deletions, Update(None)) | updates
        elif covers_all:
            updates = self._held | updates
        is_late = bool(self._held) and time.monotonic() - self._held_since > HOLD_MAX_S
        review = Review(node, {}, {}, covers_all)
        is_related = cache(self._is_related)
        for name, update in updates.items():
            shown = self._documents.get(name) or self._deletions.get(name)
            if not shown or not (is_related(shown.space_path) if is_switch else name in self._held):
                review.released[name] = update
            elif version := self._version_including(shown, update):
                review.released[name] = replace(update, version=version) if update.value is None else update
            elif is_late:
                log.warning("after %d s, taking the node's older version of %s", HOLD_MAX_S, name)
                review.released[name] = update
            else:
                review.held[name] = update
        return review

    def accept(self, review: Review) -> None:
        """Records that the released updates are shown."""
        self._node = review.node
        if review.covers_all:
            self._reviewed_at = time.monotonic()
        if review.held and not self._held:
            self._held_since = time.monotonic()
        self._held.update(review.held)
        for name, update in review.released.items():
            for versions in (self._held, self._documents, self._deletions):
                versions.pop(name, None)
            if update.version:
                (self._deletions if update.value is None else self._documents)[name] = update.version
            if len(self._deletions) > DELETIONS_MAX:
                del self._deletions[next(iter(self._deletions))]

    def _is_related(self, space_path: str) -> bool:
        """Returns false if the previous node is no member here, so that its changes will never arrive."""
        try:
            members, _ = self._transport.attempt(Request("GET", f"{space_path}/members"))
        except Refused as error:
            return error.code != "unknown-space"
        return self._node is None or any(member["key"] == self._node for member in members["items"])

    def _version_including(self, shown: Version, update: Update) -> Version | None:
        """Returns the update's version if merging `shown` leaves its value as it is. Any node can answer that."""
        try:
            version = update.version or self._version_of_absent(shown)
            if version is None or set(shown.heads) <= set(version.heads):
                return version
            merged = replace(version, heads=tuple({*version.heads, *shown.heads}))
            return version if self._read(merged) == self._read(version) else None
        except Refused as error:
            # A node that has not synced is just behind, and must not hold up a pattern's other spaces.
            if error.code is None or (self._transport.is_transient(error) and not error.joining):
                raise
            return None

    def _version_of_absent(self, shown: Version) -> Version | None:
        """The version of a document that the watch omits because it is deleted or does not match the filter."""
        found = self._find(shown, None)
        if found and (found.get("deleted") or (self._where and not self._find(shown, self._where))):
            return replace(shown, heads=tuple(found["heads"]))
        return None

    def _find(self, version: Version, where: str | None) -> Any:
        query = {"prefix": version.document, "limit": 1, "deleted": True, "where": where}
        page, _ = self._transport.attempt(Request("GET", f"{version.space_path}/docs", query))
        return next((item for item in page["items"] if item["name"] == version.document), None)

    def _read(self, version: Version) -> bytes:
        path = f"{version.space_path}/docs/{quote(version.document, safe='')}"
        return self._transport.read(Request("GET", path, {"at": ",".join(version.heads)}))[0]
