"""Runs the manual's recipes for git, nginx, HAProxy and OpenFeature through a partition and a restart, on loopback.

Usage: outages.py BINARY [--busy], with git, nginx, haproxy, curl and openssl on PATH, and
openfeature-provider-flagd installed.
"""

import argparse
import itertools
import json
import os
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable
from contextlib import ExitStack, chdir
from pathlib import Path
from typing import Any

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from code_blocks import code_blocks
from nodes import Node, free_loopback_address, free_loopback_port, until
from two_sites import EAST, LOAD_PREFIX, WEST, Fleet

DOCS = Path(__file__).resolve().parents[2] / "docs"
TIMEOUT = 120
CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=starling"
    " -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
)
USERS = {f"u{n}" for n in range(1_000, 2_000)}
# The further fields of enabled flags, and the users who get each.
ODD_FLAGS: dict[str, tuple[dict[str, object], set[str]]] = {
    "checkout/wallet": ({}, set()),
    "only-users": ({"users": {"u1001": True, "u1002": False}}, {"u1001"}),
    "wrong-types": ({"percent": "100", "users": 7}, set()),
    "negative": ({"percent": -0.5}, set()),
    "huge": ({"percent": 1e300}, USERS),
}


def expect(what: str, condition: Callable[[], bool]) -> None:
    until(what, condition, TIMEOUT)


class Site:
    """Two nodes with TLS, in a temporary working directory. With --busy, each is in one site of a busy fleet."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        self.stack = stack
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        stack.enter_context(chdir(self.home))
        Path("starling").symlink_to(options.binary)
        subprocess.run(CERTIFICATE.split(), check=True, capture_output=True)
        # The manual's addresses and paths, and what stands in for them.
        examples = ["127.0.0.1:4700", "10.0.0.5:80"]
        self.local = {example: f"127.0.0.1:{free_loopback_port()}" for example in examples}
        self.local |= {"/var/lib/starling": "east", "/etc/starling": ".", "/etc/nginx/conf.d": "."}
        self.local |= {f"10.0.0.{host}:4711": f"127.0.0.{host}:{free_loopback_port()}" for host in (1, 2)}
        self.local["4712"] = str(free_loopback_port())
        flags = {"east": self._api_flags("10.0.0.1:4711"), "west": self._api_flags("10.0.0.2:4711")}
        start = self._start_busy_fleet if options.busy else self._start_pair
        self.hosts = start(options.binary, flags)
        self.east = self.hosts["east"]
        self.west = self.hosts["west"]
        expect("the nodes know each other", lambda: "east" in self.west.run("members"))
        expect("both are ready", lambda: self.west.request("GET", "/readyz")[0] == 200)

    def _api_flags(self, example: str) -> list[str]:
        api = self.local[example]
        metrics = f"{api.partition(':')[0]}:{self.local['4712']}"
        return [f"--http={api}", "--tls-cert=api.crt", "--tls-key=api.key", f"--metrics-listen={metrics}"]

    def _start_pair(self, binary: str, api_flags: dict[str, list[str]]) -> dict[str, Node]:
        hosts = {}
        for name, own_flags in api_flags.items():
            flags = [f"--name={name}", f"--listen={free_loopback_address()}", *own_flags]
            hosts[name] = Node(binary, self.home / name, flags, timeout=TIMEOUT).start_in(self.stack)
        hosts["east"].run("space", "create", "app")
        hosts["west"].run("join", "--wait", hosts["east"].run("invite"))
        return hosts

    def _start_busy_fleet(self, binary: str, api_flags: dict[str, list[str]]) -> dict[str, Node]:
        fleet = Fleet(self.stack, binary, self.home, TIMEOUT)
        for name, flags in api_flags.items():
            fleet.start(name, flags)
        fleet.hosts["east"].run("space", "create", "app")
        fleet.join_all()
        self.stack.enter_context(fleet.busy("app"))
        return fleet.hosts

    def recipe(self, page: str, text: str) -> str:
        """Returns the page's only code block with this text."""
        (block,) = (block for block in code_blocks(DOCS / page) if text in block)
        return re.sub("|".join(map(re.escape, self.local)), lambda found: self.local[found[0]], block)

    def _environment(self, node: Node | str) -> dict[str, str]:
        address = node if isinstance(node, str) else f"unix:{node.directory}/api.sock"
        remote = {"STARLING_CA_CERT": "api.crt", "STARLING_TOKEN_FILE": "app.token"} if isinstance(node, str) else {}
        return {"PATH": f"{self.home}:{os.environ['PATH']}", "STARLING_NODE": address, **remote}

    def run(self, node: Node | str, script: str, code: int = 0) -> str:
        shell = ["sh", "-c", script]
        environment = self._environment(node)
        done = subprocess.run(shell, env=environment, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        assert done.returncode == code, done
        return done.stdout.strip()

    def spawn(self, node: Node | str, script: str) -> None:
        with open("log", "a") as log:
            process = subprocess.Popen(["sh", "-c", script], env=self._environment(node), stderr=log, process_group=0)
        self.stack.callback(process.wait)
        self.stack.callback(os.killpg, process.pid, signal.SIGKILL)

    def partition(self) -> None:
        self._between_sites("block")

    def heal_and_restart(self) -> None:
        self.east.stop()
        self._between_sites("unblock")
        self.east.start()

    def _between_sites(self, action: str) -> None:
        for west, east in itertools.product(WEST, EAST):
            if west in self.hosts and east in self.hosts:
                self.hosts[west].run("peers", action, east)


def has(file: str, text: str) -> bool:
    return Path(file).exists() and text in Path(file).read_text()


def git(site: Site) -> None:
    Path("config").mkdir()
    Path("config/web.yaml").write_text("pool: 20\n")
    site.run(site.east, "git init && git add config && git -c user.name=ci -c user.email=ci@example.org commit -m good")
    site.run(site.east, "starling token create ci --role writer --prefix config/ > app.token")
    url = f"https://{site.local['10.0.0.1:4711']}"
    deploy = site.recipe("build/deploying.md", "git rev-parse").strip()
    site.run(url, deploy)
    site.partition()
    for name in ["config/web", "config/extra"]:
        site.west.run("put", name, '{"pool": 0}')
    site.run(url, f"{deploy} --timeout 3s", 6)
    site.heal_and_restart()
    site.run(url, deploy)
    documents = {name: value for name, value in site.west.query("export").items() if not name.startswith(LOAD_PREFIX)}
    assert documents == {"config/web": {"pool": 20}}


def nginx(site: Site) -> None:
    backend = site.local["10.0.0.5:80"]
    front = site.local["127.0.0.1:4700"]
    program = f"nginx -e stderr -c {site.home}/nginx.conf"
    site.local["nginx -s"] = f"{program} -s"
    Path("web.j2").write_text(site.recipe("build/files.md", "upstream web"))
    Path("index.html").write_text("served")
    Path("nginx.conf").write_text(
        f"daemon off; pid {site.home}/pid; events {{}} http {{ access_log off; include web.conf;"
        f" server {{ listen {front}; location / {{ proxy_pass http://web; }} }} }}"
    )
    site.spawn(site.west, f"{sys.executable} -m http.server --bind {backend.replace(':', ' ')} >&2")
    site.spawn(site.west, site.recipe("build/files.md", "starling register"))
    expect("the service registers", lambda: bool(site.east.run("ls", "svc/")))
    site.spawn(site.east, site.recipe("build/files.md", "nginx -s reload"))
    expect("the upstream is written", lambda: has("web.conf", backend))
    site.spawn(site.east, program)
    site.partition()
    expect("the entry expires", lambda: has("log", "too few values"))
    assert has("web.conf", backend) and site.run(site.east, f"curl -fs http://{front}/") == "served"
    site.heal_and_restart()
    site.west.run("put", "svc/web/host-2", f'{{"address": "{backend}", "weight": 7}}', "--ttl=1h")
    expect("the upstream follows again", lambda: has("web.conf", "weight=7"))
    assert site.run(site.east, f"curl -fs http://{front}/") == "served"


def haproxy(site: Site) -> None:
    commands = site.recipe("operate/remote-api.md", "--secret-file").splitlines()
    tokens = [command for command in commands if "token create" in command]
    for node, command in zip([site.east, site.west], tokens, strict=True):
        site.run(node, command)
    Path("haproxy.cfg").write_text(site.recipe("operate/remote-api.md", "listen starling"))
    probe = "/readyz"
    expect("both are fresh", lambda: all(node.request("GET", probe)[0] == 200 for node in [site.east, site.west]))
    site.spawn(site.east, "haproxy -n 50 -f haproxy.cfg")
    url = f"http://{site.local['127.0.0.1:4700']}"
    expect("HAProxy listens", lambda: site.run(url, "starling ls flags/; echo $?") == "0")
    site.run(url, """starling put flags/pay '{"enabled": true}' --confirm-from west""")
    site.spawn(url, "starling sync flags/ --to out")
    site.partition()
    site.run(url, "starling set flags/pay /enabled false --confirm-from west", 6)
    expect("the flag is off", lambda: has("out/pay.json", "false"))
    site.east.stop()
    site.west.run("put", "flags/other", "{}")
    expect("the backup answers", lambda: has("out/other.json", "{}"))
    assert has("out/pay.json", "false")
    site.heal_and_restart()
    site.east.run("set", "flags/pay", "/percent", "5")
    expect("the flag follows again", lambda: has("out/pay.json", "percent"))


def openfeature(site: Site) -> None:
    page = "build/flags.md"
    site.east.run("put", "flags/checkout", '{"enabled": true}')
    site.east.run("put", 'flags/"odd"', "{}")
    Path("flagd.j2").write_text(site.recipe(page, "defaultVariant"))
    site.spawn(site.east, site.recipe(page, "--to flags.json\n"))
    expect("the file is written", lambda: has("flags.json", "checkout"))
    program: dict[str, Any] = {}
    source = site.recipe(page, "FlagdProvider")
    exec(source, program)  # noqa: S102 - The manual's code is under test.
    site.stack.callback(program["api"].shutdown)

    def shows(state: str) -> bool:
        exec(source.splitlines()[-1], program)  # noqa: S102 - The manual's code is under test.
        return program["is_on"] is (state == "on") and site.run(site.east, site.recipe(page, "echo off")) == state

    assert program["is_on"] is True
    expect("the feature is on", lambda: shows("on"))
    site.partition()
    for node in [site.west, site.east]:
        site.run(node, site.recipe(page, "openssl rand"))
    expect("the local stop applies", lambda: shows("off"))
    site.run(site.east, site.recipe(page, "starling rm").splitlines()[0])
    expect("the local stop is lifted", lambda: shows("on"))
    site.heal_and_restart()
    expect("the other side's stop wins", lambda: shows("off"))


def users_with_feature(site: Site, flag: str = "checkout") -> set[str]:
    """Renders the flags, starts the manual's program, and reads each user once. A second read could hide a late provider."""
    site.run(site.east, site.recipe("build/flags.md", "--once").splitlines()[0])
    program: dict[str, Any] = {}
    exec(site.recipe("build/flags.md", "FlagdProvider"), program)  # noqa: S102 - The manual's code is under test.
    client = program["api"].get_client()
    answers = {user: client.get_boolean_details(flag, False, program["EvaluationContext"](user)) for user in USERS}
    program["api"].shutdown()
    assert not any(answer.error_code for answer in answers.values())
    return {user for user, answer in answers.items() if answer.value}


def rollout(site: Site) -> None:
    Path("flagd.j2").write_text(site.recipe("build/flags.md", "defaultVariant"))
    site.run(site.east, site.recipe("build/flags.md", "put flags/checkout"))
    documents: dict[str, object] = {f"flags/feature-{n}": {"enabled": True, "percent": n % 101} for n in range(500)}
    documents |= {f"stops/feature-{n}/1": {} for n in range(500)}
    documents |= {f"devices/{n}": {"n": n} for n in range(25_000)}
    documents |= {f"flags/{name}": {"enabled": True, **fields} for name, (fields, _) in ODD_FLAGS.items()}
    documents["stops/checkout/wallet/1"] = {}
    lines = (json.dumps({"op": "put", "doc": name, "value": value}) for name, value in documents.items())
    site.east.run("batch", stdin="\n".join(lines))

    def at(percent: int) -> set[str]:
        site.east.run("set", "flags/checkout", "/percent", str(percent))
        return users_with_feature(site)

    narrow = users_with_feature(site)
    wide = at(25)
    assert 70 <= len(narrow) <= 130 and 210 <= len(wide) <= 290, (len(narrow), len(wide))
    assert {"u1042"} < narrow < wide
    assert at(0) == {"u1042"}
    assert at(100) == USERS
    site.run(site.east, site.recipe("build/flags.md", "openssl rand"))
    assert not at(25)
    site.run(site.east, site.recipe("build/flags.md", "starling rm").splitlines()[0])
    assert users_with_feature(site) == wide
    site.run(site.east, site.recipe("build/flags.md", "--wins"))
    assert not users_with_feature(site)
    for name, (_, expected) in ODD_FLAGS.items():
        assert users_with_feature(site, name) == expected, name


parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("binary", type=os.path.abspath)
parser.add_argument("--busy", action="store_true", help="run among five hosts in two sites, under constant writes")
arguments = parser.parse_args()
checks = [git, nginx, haproxy, openfeature]
# The rollout does not depend on other hosts, and its large batch would disturb a busy fleet's load.
for check in checks if arguments.busy else [*checks, rollout]:
    with ExitStack() as resources:
        check(Site(resources, arguments))
    print(f"{check.__name__}: ok")
