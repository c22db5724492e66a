#!/usr/bin/env python3
"""Compares three nodes with three etcd members: writes to new keys with wrk, CPU time and memory.

Needs `wrk` and `etcd`. Prints one JSON line for each system.
"""

import argparse
import functools
import json
import re
import subprocess
import sys
import tempfile
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
import etcd
from nodes import (
    ANY_LOOPBACK_PORT,
    WITHOUT_TOKEN,
    Node,
    cpu_seconds,
    cpu_seconds_once_idle,
    free_loopback_port,
)

CLIENTS = (1, 16, 64)
SECONDS = 5
VALUE = json.dumps({"v": "x" * 91})

# The key is a run's prefix and a counter. It is 12 characters of the base64 alphabet, so that etcd takes it as it is.
SCRIPT = """
n = 0
request = function()
  n = n + 1
  local key = string.format("k%03d%08d", {clients}, n)
  return wrk.format("{method}", {path}, {{["content-type"] = "application/json"}}, {body})
end
"""
STARLING_REQUEST = {"method": "PUT", "path": '"/v1/spaces/s/docs/" .. key', "body": f"'{VALUE}'"}
ETCD_REQUEST = {
    "method": "POST",
    "path": '"/v3/kv/put"',
    "body": f"""'{{"key":"' .. key .. '","value":"{etcd.encoded(VALUE)}"}}'""",
}


def memory_mib(pid: int, field: str) -> int:
    return int(Path(f"/proc/{pid}/status").read_text().split(f"{field}:")[1].split()[0]) // 1024


def measure(
    root: Path, url: str, request: dict[str, str], pids: Sequence[int], check: Callable[[], object] = lambda: None
) -> dict[str, object]:
    """Runs wrk against the first process, at each concurrency. `check` runs right after each load."""
    rates, total, cpu_per_write = [], 0, 0.0
    for clients in CLIENTS:
        script = root / "request.lua"
        script.write_text(SCRIPT.format(clients=clients, **request))
        before = cpu_seconds(pids)
        command = ["wrk", "-t1", f"-c{clients}", f"-d{SECONDS}s", "-s", str(script), url]
        report = subprocess.check_output(command, text=True)
        done = re.search(r"(\d+) requests in", report)
        if done is None or "Non-2xx" in report or "Socket errors" in report:
            raise RuntimeError(report)
        check()
        writes = int(done[1])
        rates.append(writes // SECONDS)
        total += writes
        cpu_per_write = (cpu_seconds_once_idle(pids) - before) / writes
    return {
        "writes_per_s": rates,
        "documents": total,
        "cpu_us_per_write": round(cpu_per_write * 1e6),
        "resident_mib": [memory_mib(pid, "VmRSS") for pid in pids],
        "peak_mib": [memory_mib(pid, "VmHWM") for pid in pids],
    }


def starling(binary: str, flags: Sequence[str]) -> dict[str, object]:
    with ExitStack() as stack:
        root, address = Path(stack.enter_context(tempfile.TemporaryDirectory())), f"127.0.0.1:{free_loopback_port()}"
        flags = ["--listen", ANY_LOOPBACK_PORT, *flags]
        first = Node(binary, root / "a", [*flags, "--http", address], WITHOUT_TOKEN).start_in(stack)
        others = [Node(binary, root / name, flags).start_in(stack) for name in "bc"]
        first.run("space", "create", "s")
        ticket = first.run("invite", "--uses", "2")
        for node in others:
            node.run("join", ticket)
        first.run("put", "ready", "{}")
        first.run("wait", "--nodes", "3", "--timeout", "1m")
        pids = [node.pid for node in (first, *others)]
        # Rates count only if the other nodes kept up.
        kept_up = functools.partial(first.run, "wait", "--nodes", "3", "--timeout", "5s")
        return measure(root, f"http://{address}", STARLING_REQUEST, pids, kept_up)


def etcd_cluster() -> dict[str, object]:
    with ExitStack() as stack:
        root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        members = etcd.cluster(stack, root, 3)
        return measure(root, members[0].url, ETCD_REQUEST, [member.pid for member in members])


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--old", help="an earlier release to measure too")
    options = parser.parse_args()

    def report(system: str, figures: dict[str, object]) -> None:
        print(json.dumps({"system": system, **figures}), flush=True)

    report("etcd", etcd_cluster())
    if options.old:
        report("old", starling(options.old, []))
    report("starling", starling(options.binary, []))
    report("starling, 128 MiB", starling(options.binary, ["--memory-limit", "128MiB"]))


if __name__ == "__main__":
    main()
