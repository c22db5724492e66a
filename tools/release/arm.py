"""Checks that an ARM64 binary behaves like the x86-64 one, under QEMU with 16 KiB pages.

Usage: arm.py X86_BINARY ARM_BINARY

Needs Debian's qemu-user-static, libc6-arm64-cross and iproute2, and Linux 6.7 or newer, which gives a user namespace
its own binfmt_misc. Everything runs in private namespaces. QEMU does not reproduce ARM's weaker memory ordering.
"""

import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from nodes import ANY_LOOPBACK_PORT, Node

FIXTURES = Path(__file__).resolve().parents[2] / "cli/tests/fixtures"
PAGE_BYTES = 16 * 1024
TIMEOUT_SECONDS = 600
# Between them: random loss and latency, torn writes, and pruning.
SCENARIOS = ["lossy-wan", "power-cut", "prune-power-cuts"]
STORE_COMMANDS = ["verify", "export", "history", "quarantine", "forks"]


def register_emulator(scratch: Path) -> None:
    """Makes ARM64 programs executable, because the demo starts its own program again."""
    emulator = scratch / "emulator"
    emulator.write_text(f'#!/bin/sh\nexec qemu-aarch64-static -L /usr/aarch64-linux-gnu -p {PAGE_BYTES} "$@"\n')
    emulator.chmod(0o755)
    binfmt = Path("/proc/sys/fs/binfmt_misc")
    subprocess.run(["mount", "-t", "binfmt_misc", "binfmt_misc", binfmt], check=True)
    # The ELF header has the machine at offset 18, and EM_AARCH64 is 0xb7.
    (binfmt / "register").write_text(rf":aarch64:M:18:\xb7\x00::{emulator}:")


def is_arm(binary: str) -> bool:
    with open(binary, "rb") as file:
        return file.read(20)[18:] == b"\xb7\x00"


def exchange(writer: Node, reader: Node) -> None:
    """Each write is confirmed by the other node, so the read that follows must see it."""
    name, confirm = f"from/{writer.name}", ["--confirm", "1", "--timeout", "2m"]
    document = {"text": "blåbær 🫐", "large": 2**53 + 1, "negative": -1, "fraction": 0.1, "list": [None, True]}
    writer.run("put", name, json.dumps(document), *confirm)
    assert json.loads(reader.run("get", name)) == document
    reader.run("rm", name, *confirm)
    assert writer.attempt("get", name).returncode == 3
    writer.run("inc", "visits", "/count", "2", *confirm)


def check_quick_start(founder: Node, joiner: Node) -> None:
    with ExitStack() as stack:
        founder.start_in(stack)
        joiner.start_in(stack)
        founder.run("space", "create", "shop")
        founder.run("put", "config/web", '{"colour": "blue", "replicas": 3}')
        joiner.run("join", "-", stdin=founder.run("invite", "--role", "admin", "--uses", "1"))
        founder.run("wait", "--nodes", "2", "--timeout", "2m")
        assert json.loads(joiner.run("get", "config/web")) == {"colour": "blue", "replicas": 3}
        joiner.run("set", "config/web", "/replicas", "4", "--confirm", "1", "--timeout", "2m")
        assert founder.run("get", "config/web", "/replicas") == "4"
        exchange(founder, joiner)
        exchange(joiner, founder)
        for node in [founder, joiner]:
            assert json.loads(node.run("get", "visits", "/count")) == {"$counter": 4}
            node.run("verify")
        assert founder.run("export") == joiner.run("export")
        for node in [founder, joiner]:
            node.stop(signal.SIGTERM)
    print(f"ok: {joiner.name} joins {founder.name}, and writes, counters and deletions pass both ways")


def check_page_alignment(trace: str) -> None:
    """QEMU reports the page size to the program, but accepts addresses that such a kernel refuses."""
    calls = re.findall(r"\b(mmap|munmap|mprotect|madvise)\((0x[0-9a-f]{16}),\d+[,)]", trace)
    assert calls, "QEMU's trace has no memory calls"
    misaligned = [call for call in calls if int(call[1], 16) % PAGE_BYTES]
    assert not misaligned, f"not aligned to {PAGE_BYTES} bytes: {misaligned[:10]}"
    print(f"ok: {len(calls)} memory calls are aligned to {PAGE_BYTES} bytes")


def check_fleets(x86: str, arm: str, scratch: Path) -> None:
    def node(binary: str, name: str, *wrapper: str) -> Node:
        flags = ["--name", name, "--listen", ANY_LOOPBACK_PORT]
        return Node(binary, scratch / name, flags, wrapper, TIMEOUT_SECONDS)

    check_quick_start(node(x86, "x86-founder"), node(arm, "arm-joiner"))
    # The node and each command have a trace of their own: QEMU replaces %d with the process ID.
    traced = ["env", "QEMU_STRACE=1", f"QEMU_LOG_FILENAME={scratch}/%d.trace"]
    check_quick_start(node(arm, "arm-founder", *traced), node(x86, "x86-joiner"))
    if is_arm(arm):
        check_page_alignment("".join(trace.read_text(errors="replace") for trace in scratch.glob("*.trace")))
    else:
        print(f"skipped: page alignment, because {arm} is not an ARM64 program")


def read_recording(binary: str, archive: Path) -> dict[tuple[str, str], str]:
    """Returns the output of each command on each store and restored backup, in a private copy of the archive."""
    with tempfile.TemporaryDirectory() as name:
        copy = Path(name)
        subprocess.run(["tar", "--no-same-owner", "-xzf", archive, "-C", copy], check=True)
        stores, backups = [store.parent for store in copy.rglob("store.redb")], list(copy.rglob("*backup"))
        is_release = archive.name[0].isdigit()
        assert stores and (backups or not is_release), archive
        for backup in backups:
            stores.append(backup.with_name(f"{backup.name}.restored"))
            Node(binary, stores[-1], [], timeout=TIMEOUT_SECONDS).run("restore", str(backup))
        nodes = {str(store.relative_to(copy)): Node(binary, store, [], timeout=TIMEOUT_SECONDS) for store in stores}
        return {
            (store, command): node.run("--output=json", command)
            for store, node in nodes.items()
            # That host has left its only space, so it has no documents to read.
            for command in (["verify"] if store == "freshness/left" else STORE_COMMANDS)
        }


def check_recordings(x86: str, arm: str) -> None:
    archives = sorted(FIXTURES.glob("*.tar.gz"))
    assert archives, FIXTURES
    for archive in archives:
        expected, actual = read_recording(x86, archive), read_recording(arm, archive)
        for key, output in expected.items():
            assert actual[key] == output, f"{archive.name} {key}\nx86-64: {output}\nARM64: {actual[key]}"
        stores = {store for store, _ in expected}
        print(f"ok: {len(stores)} stores and backups of {archive.name} read the same")


def trace_hash(binary: str, scenario: str, scratch: Path) -> str:
    command = [binary, "sim", "run", scenario, "--output=json"]
    output = subprocess.check_output(command, cwd=scratch, timeout=TIMEOUT_SECONDS)
    return str(json.loads(output)["runs"][0]["trace_hash"])


def check_scenarios(x86: str, arm: str, scratch: Path) -> None:
    for scenario in SCENARIOS:
        expected, actual = trace_hash(x86, scenario, scratch), trace_hash(arm, scenario, scratch)
        assert actual == expected, f"{scenario}: trace {expected} on x86-64, {actual} on ARM64"
        print(f"ok: {scenario} has the trace {actual[:16]} on both")


def main(x86: str, arm: str) -> None:
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    with tempfile.TemporaryDirectory(prefix="starling-arm-") as name:
        scratch = Path(name)
        register_emulator(scratch)
        check_fleets(x86, arm, scratch)
        check_recordings(x86, arm)
        check_scenarios(x86, arm, scratch)
        subprocess.run([arm, "demo"], cwd=scratch, check=True, timeout=TIMEOUT_SECONDS)
        print("ok: the demo passes")


if __name__ == "__main__":
    if sys.argv[3:] == ["--in-namespaces"] and os.getpid() == 1:
        main(os.path.abspath(sys.argv[1]), os.path.abspath(sys.argv[2]))
    elif len(sys.argv) == 3:
        unshare = ["unshare", "--map-root-user", "--net", "--pid", "--kill-child", "--mount-proc"]
        os.execvp("unshare", [*unshare, sys.executable, "-Bu", *sys.argv, "--in-namespaces"])
    else:
        sys.exit(__doc__)
