"""An isolated network of namespaces, with NAT, partitions, loss and delay. Needs root, iproute2 and nftables."""

import collections
import fcntl
import multiprocessing
import os
import random
import select
import struct
import subprocess
import sys
import time
from collections.abc import Iterable

TUNSETIFF, IFF_TUN_NO_PI = 0x400454CA, 0x1001
NAT_RULES = """
table ip router {
    chain out { type nat hook postrouting priority 100; oifname "wan" masquerade; }
    chain through { type filter hook forward priority 0; iifname "wan" ct state new drop; }
    chain in { type filter hook input priority 0; iifname "wan" drop; }
}"""


def isolate() -> None:
    """Runs this script again in new namespaces. No packet leaves them, and nothing outlives the script."""
    if "FLEET_ISOLATED" not in os.environ or os.getpid() != 1:
        os.environ["FLEET_ISOLATED"] = "1"
        flags = ["--net", "--mount", "--pid", "--kill-child", "--mount-proc"]
        os.execvp("unshare", ["unshare", *flags, sys.executable, *sys.argv])
    run("mkdir -p /run/netns", "mount -t tmpfs none /run/netns", "ip link set lo up", "ip route add blackhole default")
    run("sysctl -q net.ipv4.ip_forward=1 net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.default.rp_filter=0")


def run(*commands: str, stdin: str = "") -> None:
    for command in commands:
        subprocess.run(command.split(), input=stdin, text=True, check=True)


def attach(name: str, upstream: str, link: str, subnet: str) -> None:
    """Creates a namespace with the address SUBNET.2. `upstream` is the `ip` command for its gateway's namespace."""
    run(
        f"ip netns add {name}",
        f"{upstream} link add {link} type veth peer name wan netns {name}",
        f"{upstream} address add {subnet}.1/24 dev {link}",
        f"{upstream} link set {link} up",
    )
    setup = f"link set lo up\naddress add {subnet}.2/24 dev wan\nlink set wan up\nroute add default via {subnet}.1\n"
    run(f"ip -n {name} -batch -", stdin=setup)


def add_host(name: str, number: int, *, nat: bool) -> str:
    """Adds a host and returns its public address."""
    edge = f"router-{name}" if nat else name
    attach(edge, "ip", f"site{number}", f"198.18.{number}")
    if nat:
        attach(name, f"ip -n {edge}", "lan", f"192.168.{number}")
        run(f"ip netns exec {edge} sysctl -q net.ipv4.ip_forward=1")
        run(f"ip netns exec {edge} nft -f -", stdin=NAT_RULES)
    return f"198.18.{number}.2"


def cut(side: Iterable[str]) -> None:
    """Silently drops every packet between these addresses and all others."""
    group = "{" + ",".join(side) + "}"
    rules = f"ip saddr {group} ip daddr != {group} drop; ip daddr {group} ip saddr != {group} drop;"
    run("nft -f -", stdin="table ip cut { chain cut { type filter hook forward priority 0; " + rules + " }\n}")


def heal() -> None:
    run("nft delete table ip cut")


def impair(loss: float, delay: float) -> None:
    """Sends every packet between two sites through a lossy delay line. Unlike netem, it works on every kernel."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH", b"line", IFF_TUN_NO_PI))
    run("ip link set line up txqueuelen 10000", "ip route add default dev line table 7")
    run("ip rule add priority 1 iif line table main", "ip rule add priority 2 not iif lo table 7")
    multiprocessing.get_context("fork").Process(target=delay_line, args=(device, loss, delay), daemon=True).start()


def delay_line(device: int, loss: float, delay: float) -> None:
    os.nice(-5)
    packets: collections.deque[tuple[float, bytes]] = collections.deque()
    while True:
        timeout = max(0, packets[0][0] - time.monotonic()) if packets else None
        if select.select([device], [], [], timeout)[0]:
            packet = os.read(device, 65_536)
            if random.random() >= loss:
                packets.append((time.monotonic() + delay, packet))
        while packets and packets[0][0] <= time.monotonic():
            os.write(device, packets.popleft()[1])
