"""Turns a conditional put or delete into a transaction of one line, which is a POST.

A proxy such as nginx repeats a PUT or DELETE on its next server if the answer is lost. The condition then fails because
of the first attempt, and a stored write is reported as refused. Proxies do not repeat a POST or PATCH.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from .errors import Refused


def as_line(
    write: Mapping[str, Any], options: Mapping[str, Any], base: Sequence[str] | None = None
) -> dict[str, Any] | None:
    """Adds the conditions among `options` to a write. Returns None if it has none, or if a line cannot express it."""
    conditions: dict[str, Any] = {}
    if (heads := options.get("if_heads")) is not None:
        conditions["if_heads"] = [*heads]
    if options.get("if_absent"):
        conditions["if_absent"] = True
    # A line has no base. It needs none if the condition makes the base the current version.
    needs_base = base is not None and (heads is None or {*base} != {*heads})
    return {**write, **conditions} if conditions and not needs_base else None


def as_write_answer(answer: dict[str, Any], line: Mapping[str, Any], base: Sequence[str] | None) -> dict[str, Any]:
    """Gives the transaction's answer the fields of a single write's."""
    [result] = answer["results"]
    # A line's result does not say whether it created the document, but a condition that required its absence does.
    created = not line.get("if_heads") or "if_absent" in line
    return {**answer, **result, "created": created, "base": None if base is None else result["heads"]}


def without_line(error: Refused) -> Refused:
    """Removes the line number, because the caller made no transaction."""
    error.line = None
    error.detail = error.detail.removeprefix("transaction line 1: ")
    return error
