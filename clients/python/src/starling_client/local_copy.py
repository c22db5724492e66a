"""A follower's values, and the updates that it holds back until they form a whole state. It does no I/O or locking."""

import json
from dataclasses import dataclass
from typing import Any

Value = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Version:
    """A version of a document, or its deletion."""

    # The route of its space, and its name there.
    space_path: str
    document: str
    heads: tuple[str, ...]


@dataclass(frozen=True)
class Update:
    # None for a deletion.
    value: Value | None
    # Comma-separated. Empty for an expiring entry.
    heads: str = ""
    # The document's route for conflicts. None where there can be none: for an entry or a deletion.
    conflicts_path: str | None = None
    # None for an entry, and for a document that an initial state lacks.
    version: Version | None = None


@dataclass(frozen=True)
class Applied:
    name: str
    update: Update
    previous: Value | None


class LocalCopy:
    def __init__(self) -> None:
        self.values: dict[str, Value] = {}
        # The position from which a watch can continue `values`.
        self.position: str | None = None
        # Counts the changes of `values`. It is 0 until the first state.
        self.version = 0
        self.is_whole = True
        self._heads: dict[str, str] = {}
        self._entries: set[str] = set()
        self._staged: dict[str, Update] = {}
        # Names that are gone unless the current watch sends them again.
        self._unconfirmed: set[str] = set()
        self._labels: dict[str, str] = {}

    def begin_watch(self) -> None:
        """A resumed watch resends the live entries, and a new one everything."""
        self._staged = {}
        self._unconfirmed = set(self._entries if self.position else self.values)
        if not self.position:
            self._labels = {}

    def name_of(self, event: dict[str, Any]) -> str:
        """Returns the document's name, after that of its space if the watch has a pattern."""
        space, label = event["space"], event.get("space_name")
        if label and space not in self._labels:
            # The names of spaces are not unique.
            self._labels[space] = f"{label}@{space[:8]}" if label in self._labels.values() else label
        return f"{self._labels[space]}/{event['name']}" if space in self._labels else str(event["name"])

    def stage(self, name: str, update: Update) -> None:
        self._staged[name] = update
        self._unconfirmed.discard(name)

    def take_staged(self) -> dict[str, Update]:
        staged = self._staged
        self._staged = {}
        return staged

    def stage_removal_of_unconfirmed(self) -> None:
        self._staged.update(dict.fromkeys(self._unconfirmed, Update(None)))
        self._unconfirmed = set()

    def publish(self, position: str | None, *, is_whole: bool = True) -> list[Applied]:
        """Applies the staged updates. Returns those with a new value or new heads, but none for the first state."""
        applied, is_first, differs = [], not self.version, is_whole != self.is_whole
        for name, update in self._staged.items():
            previous = self.values.get(name)
            if not is_first:
                is_new = _differ(previous, update.value)
                differs |= is_new
                if is_new or (previous is not None and update.heads != self._heads.get(name, "")):
                    applied.append(Applied(name, update, previous))
            self._store(name, update)
        self._staged, self.position, self.is_whole = {}, position, is_whole
        self.version += is_first or differs
        return applied

    def _store(self, name: str, update: Update) -> None:
        self._entries.discard(name)
        self._heads.pop(name, None)
        if update.value is None:
            self.values.pop(name, None)
            return
        self.values[name] = update.value
        if update.heads:
            self._heads[name] = update.heads
        else:
            self._entries.add(name)


def _differ(first: object, second: object) -> bool:
    # Python's own comparison takes 1 and True to be equal.
    return json.dumps(first, sort_keys=True) != json.dumps(second, sort_keys=True)
