"""Sends many writes as whole requests of bounded size, which pass through proxies and are safe to repeat."""

import json
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from .encoding import as_object, encode
from .errors import Refused
from .repeats import is_unrepeatable
from .transport import Request, Transport

# Below nginx's default limit of 1 MB. A longer line is sent alone.
REQUEST_BYTES_MAX = 512 * 1024
# The results must fit into the connection's buffers, because they are read only after the request is sent.
REQUEST_LINES_MAX = 256


@dataclass(frozen=True)
class BatchResult:
    """The outcome of one line: the heads after the write, or an error."""

    # None if the node could not parse the line.
    name: str | None
    heads: list[str]
    error: Refused | None


def send(transport: Transport, request: Request, lines: Iterable[Mapping[str, Any]]) -> list[BatchResult]:
    encoded: list[bytes] = []
    unrepeatable: list[bool] = []
    # A value that cannot be encoded must stop the batch before its first write.
    for line in map(as_object, lines):
        encoded.append(encode(line) + b"\n")
        unrepeatable.append(is_unrepeatable(line))
    results: list[BatchResult] = []
    for part in _parts(encoded):
        query = {**request.query, "first": len(results) + 1 if results else None}
        marks = unrepeatable[len(results) : len(results) + len(part)]
        numbered = replace(request, query=query, content=b"".join(part), is_unrepeatable=any(marks))
        answers = transport.retry(numbered, partial(_attempt, transport, len(part)))
        results += map(_result, answers)
    return results


def _parts(lines: list[bytes]) -> Iterator[list[bytes]]:
    part: list[bytes] = []
    size = 0
    for line in lines:
        if part and (size + len(line) > REQUEST_BYTES_MAX or len(part) == REQUEST_LINES_MAX):
            yield part
            part, size = [], 0
        part.append(line)
        size += len(line)
    if part:
        yield part


def _attempt(transport: Transport, count: int, request: Request) -> list[dict[str, Any]]:
    lines = transport.read(request)[0].split(b"\n")[:-1]
    if len(lines) != count:
        raise ConnectionError(f"the batch ended with {len(lines)} results for {count} lines")
    answers = [json.loads(line) for line in lines]
    for answer in answers if request.replay_only else ():
        # Another node may have applied this line, so its error is not the line's outcome.
        if error := _result(answer).error:
            raise error
    return answers


def _result(line: dict[str, Any]) -> BatchResult:
    error = Refused(line["error"]["status"], json.dumps(line["error"]).encode()) if "error" in line else None
    return BatchResult(line.get("doc"), line.get("heads", []), error)
