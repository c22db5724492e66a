#!/usr/bin/env python3
"""Runs the CLI through nginx, Caddy and Traefik with their default settings, in a network namespace.

Needs root, iproute2, and `nginx`, `caddy` and `traefik` on the path.
"""

import json
import os
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

TOOLS = Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TOOLS), str(TOOLS / "bench")]
import fleet_network as network
from nodes import ANY_LOOPBACK_PORT, Node, until

API = "127.0.0.1:4711"
ROWS = 3_000
# A request that waits for a proxy's buffer stalls for at least 30 s.
COMMAND_SECONDS_MAX = 28


def nginx(root: Path, port: int) -> list[str]:
    location = f"location / {{ if ($request_uri ~ ^(/.*)) {{ proxy_pass http://{API}$1; }} }}"
    server = f"server {{ listen 127.0.0.1:{port}; {location} }}"
    paths = f"access_log off; client_body_temp_path {root}/body; proxy_temp_path {root}/proxy;"
    (root / "nginx.conf").write_text(f"daemon off; master_process off; pid nginx.pid; events {{}} http {{ {paths} {server} }}")
    return ["nginx", "-p", str(root), "-e", "nginx.log", "-c", "nginx.conf"]


def caddy(_: Path, port: int) -> list[str]:
    return ["caddy", "reverse-proxy", "--from", f":{port}", "--to", API]


def traefik(root: Path, port: int) -> list[str]:
    routers = {"api": {"rule": "PathPrefix(`/`)", "service": "api"}}
    services = {"api": {"loadBalancer": {"servers": [{"url": f"http://{API}"}]}}}
    (root / "routes.yaml").write_text(json.dumps({"http": {"routers": routers, "services": services}}))
    offline = ["--global.checkNewVersion=false", "--global.sendAnonymousUsage=false"]
    return ["traefik", f"--entryPoints.web.address=127.0.0.1:{port}", f"--providers.file.filename={root}/routes.yaml", *offline]


def check(command: list[str], node: Node, root: Path) -> None:
    def run(*words: str, stdin: str = "") -> str:
        done = subprocess.run(
            [*command, *words], input=stdin, capture_output=True, text=True, timeout=COMMAND_SECONDS_MAX, cwd=root, check=False
        )
        if done.returncode:
            sys.exit(f"FAILED: {' '.join(words)} exited {done.returncode}\n{done.stderr}")
        return done.stdout.strip()

    def expect(prefix: str, count: int) -> None:
        if (found := int(node.run("ls", prefix, "--count"))) != count:
            sys.exit(f"FAILED: expected {count} documents under {prefix}, found {found}")

    (root / "rows.csv").write_text("id,text\n" + "".join(f"{number},{'x' * 400}\n" for number in range(ROWS)))
    run("import", "rows.csv", "--key-field", "id", "--prefix", "rows/")
    expect("rows/", ROWS)
    if run("sql", "rows/", "select count(*) from docs") != str(ROWS):
        sys.exit("FAILED: the watch lacks documents")
    run("sync", "rows/1", "--to", "files", "--once")
    run("rm", "--prefix", "rows/", "--yes")
    expect("rows/", 0)
    lines = "".join(json.dumps({"op": "put", "doc": f"lines/{number}", "value": {"n": 1}}) + "\n" for number in range(ROWS))
    unit = json.loads(run("batch", "--output", "json", stdin=lines).splitlines()[0])["unit"]
    expect("lines/", ROWS)
    run("undo", unit, "--yes")
    expect("lines/", 0)
    run("put", "large", "-", stdin=json.dumps({"text": "x" * 900_000}))
    on_documents = ["inc a /n", "get a", "ls", "history a", "diff a", "revert --prefix a* --to 1h --yes", "export"]
    for line in [*on_documents, "status", "members", "wait", "verify", "backup all --without-identity"]:
        run(*line.split())


def main() -> None:
    binary = os.path.abspath(sys.argv[1])
    network.isolate()
    for port, proxy in enumerate([nginx, caddy, traefik], 8080):
        with ExitStack() as stack:
            root = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            node = Node(binary, root / "node", ["--listen", ANY_LOOPBACK_PORT, "--http", API, "--behind-proxy"]).start_in(stack)
            node.run("space", "create", "s")
            (root / "token").write_text(node.run("token", "create", "office", "--role", "admin", "--whole-node"))
            quiet = subprocess.DEVNULL
            server = subprocess.Popen(proxy(root, port), stdout=quiet, stderr=quiet, env={**os.environ, "HOME": str(root)})
            stack.callback(server.kill)
            command = [binary, "--node", f"http://127.0.0.1:{port}", "--token-file", str(root / "token")]

            def answers(command: list[str] = command) -> bool:
                return subprocess.run([*command, "ls"], capture_output=True, check=False).returncode == 0

            until(f"{proxy.__name__} answers", answers, 60)
            began = time.monotonic()
            check(command, node, root)
            print(f"ok: {proxy.__name__}, in {time.monotonic() - began:.0f} s", flush=True)


if __name__ == "__main__":
    main()
