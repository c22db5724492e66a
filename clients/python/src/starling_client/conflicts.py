"""Open conflicts, as a node reports them."""

from collections.abc import Container
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True)
class ConflictValue:
    value: Any
    # True if this side removed the value at the pointer, or the document if that is empty.
    deleted: bool
    # The writer's key and node name.
    author: str
    author_name: str | None
    # True if it was written with `wins`.
    wins: bool = False


@dataclass(frozen=True)
class Conflict:
    """A place in a document with concurrent values. The first is the one that a read shows."""

    name: str
    pointer: str
    values: list[ConflictValue]
    # The number of values that the node left out because of their size.
    more: int


def parse_conflict(name: str, item: dict[str, Any], wins: Container[str] = ()) -> Conflict:
    values = [
        ConflictValue(
            side.get("value"), "value" not in side, side["author"], side.get("author_name"), side.get("change") in wins
        )
        for side in item["values"]
    ]
    return Conflict(name, item["pointer"], values, item.get("more", 0))
