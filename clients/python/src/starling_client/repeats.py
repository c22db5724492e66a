"""Tells which writes must not be repeated on another node, which does not know their request ID.

Such a write would apply twice, or fail a condition because of its own first attempt. The client does not know a
document's shape, so it takes every number at the end of a pointer for a list index. Malformed input is left for the
node to report.
"""

import re
from collections.abc import Mapping
from typing import Any

LIST_POSITION = re.compile(r"/([0-9]+|-)\Z")


def is_unrepeatable(line: Mapping[str, Any]) -> bool:
    """Takes an operation, a line of a batch or transaction, or the options of a write."""
    if line.get("if_heads") is not None or line.get("if_absent"):
        return True
    match line.get("op"):
        case "increment" | "insert" | "splice":
            return True
        case "set":
            return str(line.get("pointer")).endswith("/-")
        case "remove":
            return _is_list_position(line.get("pointer"))
        case "patch":
            steps = line.get("patch")
            return isinstance(steps, list | tuple) and any(map(_is_unrepeatable_step, steps))
    return False


def _is_unrepeatable_step(step: object) -> bool:
    match step:
        # A second move or copy reads what the first attempt left at its source.
        case {"op": "test" | "move" | "copy"}:
            return True
        case {"op": "add" | "remove", "path": path}:
            return _is_list_position(path)
    return False


def _is_list_position(pointer: object) -> bool:
    return bool(LIST_POSITION.search(str(pointer)))
