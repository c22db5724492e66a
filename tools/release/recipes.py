"""Runs the recipes of docs/build/applications.md and bundles.md with real Prometheus, Traefik and nginx, on loopback.

Usage: recipes.py BINARY [--busy] [--only RECIPE], with prometheus, traefik, nginx and openssl on PATH.
"""

import argparse
import json
import os
import re
import shlex
import ssl
import subprocess
import sys
import tempfile
from contextlib import ExitStack
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread
from urllib.request import ProxyHandler, Request, build_opener

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))
from code_blocks import code_blocks
from nodes import ANY_LOOPBACK_PORT, Node, free_loopback_port, until
from two_sites import Fleet

GUIDES = [Path(__file__).resolve().parents[2] / "docs/build" / page for page in ["applications.md", "bundles.md"]]
TIMEOUT = 120


def fetch(port: int, path: str, host: str = "localhost") -> str:
    """Returns the body, or nothing after an error."""
    request = Request(f"http://127.0.0.1:{port}{path}", headers={"Host": host})
    try:
        with build_opener(ProxyHandler({})).open(request, timeout=TIMEOUT) as response:
            return str(response.read().decode())
    except OSError:
        return ""


class QuietHandler(SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass


class Site:
    """A node with TLS, two web servers, and the guide with their addresses in place of its examples."""

    def __init__(self, stack: ExitStack, options: argparse.Namespace) -> None:
        self.stack = stack
        self.home = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        openssl = "openssl req -x509 -newkey rsa:2048 -nodes -keyout api.key -out api.crt -subj /CN=starling"
        extensions = "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
        subprocess.run(f"{openssl} {extensions}".split(), cwd=self.home, check=True, capture_output=True)
        api = f"127.0.0.1:{free_loopback_port()}"
        flags = ["--http", api, f"--tls-cert={self.home}/api.crt", f"--tls-key={self.home}/api.key"]
        start = self._start_in_busy_fleet if options.busy else self._start_alone
        self.node = start(options.binary, flags)
        self.first, self.second = self.serve("first"), self.serve("second")
        self.guide = "```\n".join(block for page in GUIDES for block in code_blocks(page)).replace("\\\n", "")
        for example, real in {
            r"hub\.example\.org:4711": api,
            r"10\.0\.0\.5:\d+": self.first,
            r"10\.0\.0\.6:\d+": self.second,
            r"/etc/(starling|prometheus)": str(self.home),
            r"/etc/nginx": f"{self.home}/nginx",
            r"(?<=[iI]nterval: )\d+s": "2s",
        }.items():
            self.guide = re.sub(example, real, self.guide)

    def _start_alone(self, binary: str, flags: list[str]) -> Node:
        node = Node(binary, self.home / "hub", ["--listen", ANY_LOOPBACK_PORT, *flags], timeout=TIMEOUT)
        node.start_in(self.stack).run("space", "create", "shop")
        return node

    def _start_in_busy_fleet(self, binary: str, flags: list[str]) -> Node:
        fleet = Fleet(self.stack, binary, self.home, TIMEOUT)
        node = fleet.start("east", flags)
        node.run("space", "create", "shop")
        fleet.join_all()
        self.stack.enter_context(fleet.busy("shop"))
        return node

    def serve(self, name: str) -> str:
        (self.home / name).mkdir()
        (self.home / name / "index.html").write_text(name)
        server = ThreadingHTTPServer(("127.0.0.1", 0), partial(QuietHandler, directory=str(self.home / name)))
        Thread(target=server.serve_forever, daemon=True).start()
        return f"127.0.0.1:{server.server_port}"

    def words(self, start: str) -> list[str]:
        """The arguments of the guide's command that starts so, without a redirection."""
        found = re.search(rf"^starling ({start}(?:'[^']*'|[^'\n>])*)", self.guide, re.MULTILINE)
        assert found, start
        return shlex.split(found[1])

    def configuration(self, name: str) -> str:
        return self.guide.split(f"# {name}\n")[1].split("```")[0]

    def spawn(self, *command: str) -> "subprocess.Popen[bytes]":
        process = self.stack.enter_context(subprocess.Popen(command, cwd=self.home))
        self.stack.callback(process.kill)
        return process


def check_prometheus(site: Site) -> None:
    (site.home / "starling.token").write_text(site.node.run(*site.words("token create prometheus")) + "\n")
    (site.home / "prometheus.yml").write_text(site.configuration("prometheus.yml"))
    port = free_loopback_port()
    site.spawn(
        "prometheus",
        "--config.file=prometheus.yml",
        "--storage.tsdb.path=data",
        f"--web.listen-address=127.0.0.1:{port}",
    )

    def targets() -> dict[str, str | None]:
        answer = fetch(port, "/api/v1/targets")
        active = json.loads(answer)["data"]["activeTargets"] if answer else []
        return {target["labels"]["instance"]: target["labels"].get("site") for target in active}

    register = site.spawn(*site.node.command(*site.words("register")))
    site.node.run("put", "svc/till/fixed", json.dumps({"address": site.second, "größe-2": 1}))
    site.node.run("put", "svc/till/note", '{"text": "no address"}')
    both = {site.first: "oslo", site.second: None}
    until("Prometheus finds both targets", lambda: targets() == both, TIMEOUT)
    site.node.stop()
    failed = re.compile(r"^prometheus_sd_http_failures_total [1-9]", re.MULTILINE)
    until("a refresh fails", lambda: bool(failed.search(fetch(port, "/metrics"))), TIMEOUT)
    assert targets() == both
    site.node.start()
    register.terminate()
    until("Prometheus drops the stopped service", lambda: targets() == {site.second: None}, TIMEOUT)


def check_traefik(site: Site) -> None:
    token, port, log = (
        site.node.run(*site.words("token create traefik")),
        free_loopback_port(),
        site.home / "traefik.log",
    )
    (site.home / "traefik.yml").write_text(
        site.configuration("traefik.yml").replace("TOKEN", token)
        + "global: {checkNewVersion: false, sendAnonymousUsage: false}\n"
        + f"entryPoints: {{web: {{address: '127.0.0.1:{port}'}}}}\n"
        + f"log: {{filePath: '{log}'}}\n"
    )
    site.node.run(*site.words("put traefik"))
    site.spawn("traefik", "--configFile=traefik.yml")
    page = partial(fetch, port, "/", "shop.example.org")
    until("Traefik routes to the first server", lambda: page() == "first", TIMEOUT)
    site.node.run(*site.words("set traefik"))
    until("Traefik routes to the second server", lambda: page() == "second", TIMEOUT)
    site.node.run("rm", "traefik/edge")
    until("Traefik gets a 404", lambda: "code: 404" in log.read_text(), TIMEOUT)
    assert page() == "second"


def issue_certificate(directory: Path) -> str:
    """Writes a new `web.key` and `web.crt`, and returns the certificate."""
    openssl = "openssl req -x509 -newkey rsa:2048 -nodes -keyout web.key -out web.crt -subj /CN=shop.example.org"
    subprocess.run(openssl.split(), cwd=directory, check=True, capture_output=True)
    return (directory / "web.crt").read_text()


def served_certificate(port: int) -> str | None:
    try:
        return ssl.get_server_certificate(("127.0.0.1", port), timeout=TIMEOUT)
    except OSError:
        return None


def start_nginx(site: Site, port: int) -> tuple[int, str]:
    """Starts nginx without a server. Returns its process ID, and the guide's configuration with local paths."""
    process = f"pid {site.home}/nginx.pid; error_log stderr;"
    (site.home / "nginx").mkdir()
    (site.home / "nginx/nginx.conf").write_text(f"{process} events {{}}")
    nginx = site.spawn("nginx", "-e", "stderr", "-c", f"{site.home}/nginx/nginx.conf", "-g", "daemon off;")
    # SIGKILL would leave the workers running.
    site.stack.callback(nginx.wait, TIMEOUT)
    site.stack.callback(nginx.terminate)
    until("nginx starts", (site.home / "nginx.pid").exists, TIMEOUT)
    modules = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
    paths = "".join(f"{module}_temp_path {site.home}/{module};" for module in modules)
    local = site.configuration("edge/nginx.conf").replace("listen 443", f"listen 127.0.0.1:{port}")
    return nginx.pid, process + local.replace("http {", f"http {{ access_log off; {paths}")


def check_nginx(site: Site) -> None:
    port = free_loopback_port()
    pid, configuration = start_nginx(site, port)
    source = site.home / "edge"
    (source / "tls").mkdir(parents=True)
    (source / "nginx.conf").write_text(configuration)
    site.guide = site.guide.replace("apply edge", f"apply {source}")
    site.guide = site.guide.replace("systemctl reload nginx", f"echo reload >>events; kill -HUP {pid}")
    site.guide = re.sub(r"'nginx (-t [^']*)'", r"'nginx -e stderr \1 || { echo refusal >>events; false; }'", site.guide)
    deploy = partial(site.node.run, *site.words(f"apply {source}"))
    events = site.home / "events"
    key = site.home / "nginx/tls/web.key"

    first = issue_certificate(source / "tls")
    deploy()
    site.spawn(*site.node.command(*site.words("sync bundles/edge")))
    until("nginx serves the first certificate", lambda: served_certificate(port) == first, TIMEOUT)
    assert key.stat().st_mode & 0o777 == 0o600

    first_key = key.read_text()
    second = issue_certificate(source / "tls")
    (source / "tls/web.crt").write_text(first)
    deploy()
    until("the check refuses a key without its certificate", lambda: "refusal" in events.read_text(), TIMEOUT)
    assert key.read_text() == first_key
    assert served_certificate(port) == first

    (source / "tls/web.crt").write_text(second)
    deploy()
    until("nginx serves the second certificate", lambda: served_certificate(port) == second, TIMEOUT)
    assert events.read_text().count("reload") == 2


RECIPES = {"traefik": check_traefik, "prometheus": check_prometheus, "nginx": check_nginx}

parser = argparse.ArgumentParser(description=__doc__)
parser.add_argument("binary", type=os.path.abspath)
parser.add_argument("--busy", action="store_true", help="run among five hosts in two sites, under constant writes")
parser.add_argument("--only", choices=RECIPES, help="run one recipe")
arguments = parser.parse_args()
for check in [RECIPES[arguments.only]] if arguments.only else RECIPES.values():
    with ExitStack() as processes:
        check(Site(processes, arguments))
    print(f"{check.__name__} passed", flush=True)
