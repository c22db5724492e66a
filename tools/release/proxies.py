#!/usr/bin/env python3
"""Checks a shop that can reach nothing but Squid, and a hub behind nginx on port 443, in network namespaces.

Needs root and Debian's squid, nginx, openssl, iproute2 and nftables. nginx has the configuration of docs/operate/networks.md.
"""

import re
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path

TOOLS = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TOOLS), str(TOOLS / "bench")]
import fleet_network as network
from nodes import Node, until

HUB, PROXY, SHOP = "198.18.1.2", "198.18.2.2", "198.18.3.2"
NAME = "hub.example.org"
URL = f"wss://{NAME}/starling"
PASSWORD = "p@ss-w0rd"
TIMEOUT = 90
# Longer than nginx's default timeout for a silent connection.
IDLE_SECONDS = 75

FIREWALL = f"""
table ip shop {{
    counter blocked {{}}
    chain out {{
        type filter hook forward priority 0
        ip saddr {SHOP} ip daddr {PROXY} tcp dport 3128 accept
        ip daddr {SHOP} ct state new drop
        ip saddr {SHOP} counter name blocked drop
    }}
}}"""

SQUID = """
http_port 3128
hosts_file {root}/hosts
dns_nameservers 127.0.0.1
dns_timeout 1 seconds
auth_param basic program /usr/lib/squid/basic_ncsa_auth {root}/passwords
acl users proxy_auth REQUIRED
acl allowed port 443 4710
http_access deny !users
http_access allow CONNECT allowed
http_access deny all
visible_hostname proxy
pinger_enable off
pid_filename none
access_log none
cache_log /dev/null
"""


def expect(what: str, holds: bool, shown: str = "") -> None:
    if not holds:
        sys.exit(f"FAILED: {what}\n{shown}")
    print(f"ok: {what}", flush=True)


class Office:
    """The hub's host with nginx, the proxy's host with Squid, and the shop's host."""

    def __init__(self, binary: str, root: Path) -> None:
        self.binary, self.root = binary, root
        root.chmod(0o755)
        for number, name in enumerate(["hub", "proxy", "shop"], 1):
            network.add_host(name, number, nat=False)
        network.run("nft -f -", stdin=FIREWALL)
        self.make_certificates()
        self.start_squid()
        self.start_nginx()
        listen = ["--listen", "/ip4/127.0.0.1/tcp/4720/ws", "--listen", "/ip4/0.0.0.0/tcp/4710"]
        flags = ["--name", "hub", "--profile", "wan", "--advertise", URL, *listen]
        self.hub = Node(binary, root / "hub", flags, wrapper=["ip", "netns", "exec", "hub"], timeout=TIMEOUT)
        self.hub.start()
        self.hub.run("space", "create", "shops")

    def make_certificates(self) -> None:
        new = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2"
        server = f"-addext subjectAltName=DNS:{NAME} -addext basicConstraints=CA:FALSE -CA ca.pem -CAkey ca.key"
        for name, options in ("ca", ""), ("hub", server):
            command = f"{new} -subj /CN={name} -keyout {name}.key -out {name}.pem {options}"
            subprocess.run(command.split(), cwd=self.root, check=True, capture_output=True)

    def serve(self, host: str, port: int, *command: str) -> None:
        subprocess.Popen(["ip", "netns", "exec", host, *command], stdout=subprocess.DEVNULL)
        listing = ["ip", "netns", "exec", host, "ss", "-ltn"]
        until(f"{command[0]} listens", lambda: f":{port} " in subprocess.check_output(listing, text=True), TIMEOUT)

    def start_squid(self) -> None:
        hashed = subprocess.check_output(["openssl", "passwd", "-apr1", PASSWORD], text=True)
        (self.root / "passwords").write_text(f"till:{hashed}")
        (self.root / "hosts").write_text(f"{HUB} {NAME} alias.example.org\n")
        (self.root / "squid.conf").write_text(SQUID.format(root=self.root))
        self.serve("proxy", 3128, "squid", "-N", "-f", str(self.root / "squid.conf"))

    def start_nginx(self) -> None:
        [server] = re.findall(r"```nginx\n(.*?)```", (TOOLS.parent / "docs/operate/networks.md").read_text(), re.DOTALL)
        server = server.replace("/etc/nginx/tls", str(self.root))
        (self.root / "nginx.conf").write_text(f"daemon off; pid nginx.pid; events {{}} http {{ access_log off; {server} }}")
        self.serve("hub", 443, "nginx", "-p", str(self.root), "-e", "nginx.log", "-c", "nginx.conf")

    def shop(self, name: str, settings: str) -> Node:
        """Prepares a node on the shop's host, which trusts the hub's CA."""
        directory = self.root / name
        directory.mkdir(mode=0o700)
        (directory / "starling.toml").write_text(f'name = "{name}"\nlog_level = "debug"\n{settings}')
        wrapper = ["ip", "netns", "exec", "shop", "env", f"SSL_CERT_FILE={self.root}/ca.pem"]
        return Node(self.binary, directory, [], wrapper=wrapper, timeout=TIMEOUT)


def proxy_url(credentials: str = f"till:{PASSWORD.replace('@', '%40')}@", port: int = 3128) -> str:
    return f"http://{credentials}{PROXY}:{port}"


def replicates(office: Office, shop: Node, path: str) -> None:
    with (office.root / f"{shop.name}.log").open("wb") as log:
        shop.start(log=log)
    shop.run("join", "--wait", office.hub.run("invite", "--role", "writer"))
    shop.run("put", f"sales/{shop.name}", "{}", "--confirm", "all")
    office.hub.run("put", "prices", "-", "--confirm", "all", stdin=f'{{"{shop.name}": "{"x" * 500_000}"}}')
    [address] = [peer["address"] for peer in shop.query("peers")["items"] if peer["name"] == "hub"]
    expect(f"{shop.name} replicates over {path}", path in address, address)


def names_each_hop(office: Office, shop: Node) -> None:
    def finding(address: str, *environment: str) -> str:
        stopped = Node(office.binary, shop.directory, [], wrapper=[*shop.wrapper, *environment], timeout=TIMEOUT)
        return stopped.attempt("doctor", address).stdout

    for address, environment, text in [
        (URL, [], "a node answers through"),
        (URL, [f"STARLING_PROXY={proxy_url(port=3129)}"], "cannot connect to the proxy"),
        (URL, [f"STARLING_PROXY={proxy_url('')}"], "needs credentials"),
        (URL, [f"STARLING_PROXY={proxy_url('till:wrong@')}"], "rejects the credentials"),
        (f"{NAME}:4711", [], f"forbids {NAME}:4711"),
        ("wss://nowhere.example.org", [], "nowhere.example.org:443"),
        (URL, ["SSL_CERT_FILE=/dev/null"], "add the issuing CA"),
        ("wss://alias.example.org/starling", [], "a host name that the certificate lists"),
        (f"wss://{NAME}/other", [], "refuses the WebSocket (HTTP 404)"),
        (f"{NAME}:443", [], "another program answers"),
    ]:
        shown = finding(address, *environment)
        expect(f"doctor says {text!r}", text in shown, shown)
    office.hub.stop()
    expect("doctor names the stopped hub", "cannot reach the node behind it" in (shown := finding(URL)), shown)
    office.hub.start()


def main() -> None:
    [binary] = sys.argv[1:]
    network.isolate()
    with tempfile.TemporaryDirectory() as scratch:
        office = Office(binary, Path(scratch))
        proxy = f'proxy = "{proxy_url()}"\n'
        till = office.shop("till", f'{proxy}profile = "metered"')
        desk = office.shop("desk", f'{proxy}profile = "wan"\njoin = ["{NAME}"]\ndial_transports = "tcp"')
        replicates(office, till, "/tcp/443")
        replicates(office, desk, "/tcp/4710")
        till.run("compare", "desk")

        time.sleep(IDLE_SECONDS)
        [hub] = [peer for peer in till.query("peers")["items"] if peer["name"] == "hub"]
        expect("an idle connection stays open", hub["connected_ms"] > IDLE_SECONDS * 1000, str(hub))
        office.hub.stop(signal.SIGKILL)
        office.hub.start()
        office.hub.run("put", "after", "{}", "--confirm", "2", "--timeout", "60s")
        counter = subprocess.check_output(["nft", "list", "counter", "ip", "shop", "blocked"], text=True)
        expect("no packet tried to bypass the proxy", "packets 0 " in counter, counter)

        shown = "".join(path.read_text() for path in office.root.glob("*.log"))
        shown += "".join(till.attempt(*command.split()).stdout for command in ["status", "doctor", "config show"])
        expect("the password is shown nowhere", PROXY in shown and "ss-w0rd" not in shown)
        for shop in till, desk:
            shop.stop(signal.SIGTERM)
        names_each_hop(office, till)
        office.hub.stop()


if __name__ == "__main__":
    main()
