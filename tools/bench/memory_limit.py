#!/usr/bin/env python3
"""Measures a node's anonymous memory under a limit of 128 MiB, while documents of several shapes are written and read.

Prints one JSON line for each shape and size, with peaks in MiB. Exits with 1 at a wrong value, or if a peak exceeds
the limit. One node makes all the writes, each kind in a space of its own.
"""

import argparse
import json
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from everyday import check
from nodes import ANY_LOOPBACK_PORT, Node
from stores import to_json

LIMIT_MIB = 128
CLIENTS = 32
# Validation and the storing of values begin after five seconds.
BACKGROUND_SECONDS = 8
WRITES = ["put", "batch", "import", "apply"]
# Each takes a size in bytes.
SHAPES: dict[str, Callable[[int], dict[str, object]]] = {
    "flat": lambda size: {f"setting-{n}": f"value-{n}" for n in range(size // 26)},
    "nested": lambda size: {f"flag-{n}": {"state": "ENABLED", "percent": n} for n in range(size // 44)},
    "list": lambda size: {"items": [{"sku": f"item-{n}", "price": n, "unit": "kg"} for n in range(size // 42)]},
    "text": lambda size: {"body": {"$text": "".join(f"line {n} of a file\n" for n in range(size // 20))}},
}


def peak_mib(nodes: list[Node], work: Callable[[], object]) -> int:
    peak = 0
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(work)
        while not running.done():
            peak = max(peak, *(int(node.proc("status").split("RssAnon:")[1].split()[0]) for node in nodes))
            time.sleep(0.02)
        running.result()
    return peak // 1024


def put_all(node: Node, documents: dict[str, object]) -> None:
    with ThreadPoolExecutor(CLIENTS) as pool:
        list(pool.map(lambda name: node.call("PUT", f"/v1/spaces/put/docs/{name}", documents[name]), documents))


def measure(binary: str, documents: dict[str, object], kinds: list[str]) -> dict[str, int]:
    with tempfile.TemporaryDirectory() as root, ExitStack() as stack:
        flags = [f"--memory-limit={LIMIT_MIB}MiB", f"--listen={ANY_LOOPBACK_PORT}"]
        writer, member = nodes = [Node(binary, Path(root, name), flags).start_in(stack) for name in ("a", "b")]
        files = Path(root, "d")
        files.mkdir()
        for name, value in documents.items():
            Path(root, f"{name}.json").write_text(to_json(value))
        lines = "\n".join(to_json({"op": "put", "doc": name, "value": value}) for name, value in documents.items())
        writes: dict[str, Callable[[], object]] = {
            "put": lambda: put_all(writer, documents),
            "batch": lambda: writer.run("--space=batch", "batch", "-", stdin=lines),
            "import": lambda: writer.run("--space=import", "import", "--prefix=d/", str(files)),
            "apply": lambda: writer.run("--space=apply", "apply", "--prefix=d/", str(files)),
        }
        peaks = {}
        for kind in kinds:
            writer.run("space", "create", kind)
            peaks[kind] = peak_mib(nodes, writes[kind])
        ticket = writer.run(f"--space={kinds[-1]}", "invite")
        peaks["join"] = peak_mib(nodes, lambda: member.run("join", "--wait", ticket))
        peaks["export"] = peak_mib(nodes, lambda: check("export", member.query("export"), documents))
        peaks["background"] = peak_mib(nodes, lambda: time.sleep(BACKGROUND_SECONDS))
        return peaks


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--megabytes", type=int, default=5, help="the size of all documents together")
    parser.add_argument("--kilobytes", type=int, nargs="+", default=[5, 50], help="the sizes of one document")
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=SHAPES)
    parser.add_argument("--writes", nargs="+", choices=WRITES, default=WRITES)
    options = parser.parse_args()
    highest = 0
    for shape in options.shapes:
        for kilobytes in options.kilobytes:
            fields = SHAPES[shape](kilobytes * 1000)
            numbers = range(options.megabytes * 1000 // kilobytes)
            peaks = measure(options.binary, {f"d/{n}": {"number": n, **fields} for n in numbers}, options.writes)
            highest = max(highest, *peaks.values())
            print(json.dumps({"shape": shape, "kilobytes": kilobytes, **peaks}), flush=True)
    return int(highest >= LIMIT_MIB)


if __name__ == "__main__":
    sys.exit(main())
