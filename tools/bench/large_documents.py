#!/usr/bin/env python3
"""Measures edits of one large document, each beside a similar, cheap job on the same node.

Prints a Markdown table for each binary. Fails if a result is wrong.
"""

import argparse
import random
import statistics
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import Node, free_loopback_address

DOCS = "/v1/spaces/s/docs"
EDITS = 21
REPLACEMENTS = 8
# One change holds 100,000 operations.
OVERSIZED_VALUES = 108_000


@dataclass
class Row:
    job: str
    cost: float
    baseline: str
    baseline_cost: float
    unit: str = "ms"

    def __str__(self) -> str:
        return f"| {self.job} | {self.cost:,.1f} {self.unit} | {self.baseline} | {self.baseline_cost:,.1f} {self.unit} |"


@contextmanager
def running(binary: str, *flags: str) -> Iterator[Node]:
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        yield Node(binary, root / "node", ["--listen", free_loopback_address(), *flags]).start_in(stack)


def cpu_ms(node: Node, *command: str) -> float:
    before = node.cpu_seconds()
    node.run("--space=s", *command)
    return 1e3 * (node.cpu_seconds() - before)


def put_ms(node: Node, name: str, value: object, statuses: tuple[int, ...] = (200, 201)) -> float:
    before = node.cpu_seconds()
    status, answer = node.request("PUT", f"{DOCS}/{name}", value)
    assert status in statuses, answer
    return 1e3 * (node.cpu_seconds() - before)


def set_ms(node: Node, name: str, pointer: str) -> float:
    """Counts a field up to `EDITS`, and returns the median cost."""
    return statistics.median(cpu_ms(node, "set", name, pointer, str(n + 1)) for n in range(EDITS))


def check(node: Node, name: str, expected: object) -> None:
    assert node.call("GET", f"{DOCS}/{name}") == expected, f"{name} has a wrong value"


def fields(node: Node, size: int) -> Iterator[Row]:
    flags = {f"f{n}": {"on": True, "percent": 0} for n in range(size)}
    names = ("plain", "patched", "checked")
    node.call("PUT", f"{DOCS}/.starling-rules", {"checked": "@.f0.percent >= 0"})
    for name in names:
        node.call("PUT", f"{DOCS}/{name}", flags)
    plain = set_ms(node, "plain", "/f0/percent")
    checked = set_ms(node, "checked", "/f0/percent")
    patches = (f'{{"f0": {{"percent": {n + 1}}}}}' for n in range(EDITS))
    patched = statistics.median(cpu_ms(node, "patch", "patched", patch) for patch in patches)
    assert node.attempt("set", "checked", "/f0/percent", "null").returncode == 2, "the rule is not in force"
    flags["f0"]["percent"] = EDITS
    for name in names:
        check(node, name, flags)
    yield Row(f"Merge patch of one field among {size:,}", patched, "`set`", plain)
    yield Row("`set` of that field under a rule", checked, "No rule", plain)


def merged_list(node: Node, size: int) -> Iterator[Row]:
    records = [{"id": n, "cents": 0} for n in range(size)]
    # Only a list that a put has lengthened needs merging.
    for length in (size - 1, size):
        node.call("PUT", f"{DOCS}/merged", {"list": records[:length]})
    with running(node.binary) as other:
        other.run("join", "--wait", node.run("invite"))
        other.stop()
        node.run("set", "merged", "/list/1/cents", "1")
        node.stop()
        other.start()
        other.run("set", "merged", "/list/2/cents", "1")
        node.start()
        other.run("wait", "--nodes", "2", "--timeout", "2m")
    records[1]["cents"] = records[2]["cents"] = 1
    node.call("PUT", f"{DOCS}/plain", {"list": records})
    plain = set_ms(node, "plain", "/list/0/cents")
    merged = set_ms(node, "merged", "/list/0/cents")
    node.run("resolve", "merged", "/list")
    resolved = set_ms(node, "merged", "/list/3/cents")
    records[0]["cents"] = EDITS
    check(node, "plain", {"list": records})
    records[3]["cents"] = EDITS
    check(node, "merged", {"list": records})
    yield Row(f"`set` in a merged list of {size:,} records", merged, "Never merged", plain)
    yield Row("The same after `resolve`", resolved, "Never merged", plain)


def replaced_list(node: Node, size: int) -> Iterator[Row]:
    length = size // 5
    versions = [{"list": [f"host-{turn}-{n}" for n in range(length)]} for turn in range(REPLACEMENTS + 1)]
    costs = [put_ms(node, "hosts", version) for version in versions]
    check(node, "hosts", versions[-1])
    yield Row(f"Replacement {REPLACEMENTS} of a list of {length:,} strings", costs[-1], "The first", costs[1])


def oversized_put(node: Node, size: int) -> Iterator[Row]:
    refused = put_ms(node, "over", {"list": [0] * OVERSIZED_VALUES}, statuses=(413,))
    stored = put_ms(node, "within", {"list": [0] * size})
    assert node.request("GET", f"{DOCS}/over")[0] == 404, "the refused put was stored"
    check(node, "within", {"list": [0] * size})
    yield Row(f"Refuse a put of {OVERSIZED_VALUES:,} values", refused, f"Store {size:,}", stored)


def reverted_bundle(node: Node, size: int) -> Iterator[Row]:
    deployments = size // 100
    file_bytes = size * 180
    source = node.directory.with_name("source")
    source.mkdir()
    versions = []
    for turn in range(deployments + 1):
        (source / "file").write_text(random.Random(turn).randbytes(file_bytes // 2).hex())
        node.run("apply", str(source), "--bundle", "web")
        heads = node.call("GET", DOCS)["items"][0]["heads"]
        versions.append((",".join(heads), node.call("GET", f"{DOCS}/web")))
    node.flags = [*node.flags, "--memory-limit", "128MiB"]
    costs = []
    peaks = []
    for heads, value in (versions[-2], versions[0]):
        # A restart empties the caches and resets the peak.
        node.stop()
        node.start()
        costs.append(cpu_ms(node, "revert", "web", "--to", heads))
        peaks.append(node.peak_memory_kib() / 1024)
        check(node, "web", value)
    yield Row(f"Revert a bundle of {file_bytes // 1000} kB by {deployments} deployments", costs[1], "By one", costs[0])
    yield Row("Its peak resident memory", peaks[1], "By one", peaks[0], "MiB")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary", help="an optimised build of starling")
    parser.add_argument("--old", help="an earlier release to measure too")
    parser.add_argument("--size", type=int, default=5000, help="fields or records, 300 to 5,000; scales other rows too")
    options = parser.parse_args()
    for binary in filter(None, (options.old, options.binary)):
        print(f"\n{binary}\n\n| Job | Cost | Baseline | Its cost |\n| --- | --- | --- | --- |")
        for measure in (fields, merged_list, replaced_list, oversized_put, reverted_bundle):
            with running(binary) as node:
                node.run("space", "create", "s")
                print(*measure(node, options.size), sep="\n", flush=True)


if __name__ == "__main__":
    main()
