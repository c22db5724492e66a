"""Runs the Compose, Kubernetes and monitoring files against real nodes.

Usage, as root: deployment.py BINARY

Everything runs in private network, mount and PID namespaces.
"""

import http.client
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import yaml
from containers import DEPLOY, Container, create_bridge, shell

FLEET_CONFIG = 'bootstrap = "/run/secrets/bootstrap"\njoin = ["fleet.test"]\n'
FORMATION_SECONDS_MAX = 15
# A command that needs a temporary file.
EXPORT_CSV = ["starling", "export", "--format", "csv"]


def until(what: str, condition: Callable[[], bool], seconds: float = 90) -> None:
    start = time.monotonic()
    while not condition():
        assert time.monotonic() - start < seconds, f"not within {seconds} s: {what}"
        time.sleep(0.5)
    print(f"ok after {time.monotonic() - start:.1f} s: {what}", flush=True)


def get(host: str, port: int, path: str) -> str:
    """Returns the body of a 200 response, or an empty string."""
    connection = http.client.HTTPConnection(host, port, timeout=5)
    try:
        connection.request("GET", path)
        response = connection.getresponse()
        return response.read().decode() if response.status == 200 else ""
    except OSError:
        return ""
    finally:
        connection.close()


def is_formed(nodes: list[Container]) -> bool:
    alive = f'starling_members{{state="alive"}} {len(nodes) - 1}\n'
    return all(
        get(node.address, 4712, "/readyz?synced&confirmed")
        and alive in get(node.address, 4712, "/metrics")
        for node in nodes
    )


def start(nodes: list[Container], what: str, seconds: float = 90) -> None:
    for node in nodes:
        node.start()
    until(f"{what} form a fleet", lambda: is_formed(nodes), seconds)
    write = f"starling inc visits /count --confirm {len(nodes) - 1} --timeout 30s"
    assert nodes[0].succeeds(write.split())


def stop(nodes: list[Container]) -> None:
    for node in nodes:
        node.stop()


def check_compose(shared: Path) -> None:
    compose = yaml.safe_load((DEPLOY / "container/compose.yaml").read_text())
    nodes = []
    for number, (name, service) in enumerate(compose["services"].items(), 1):
        nodes.append(
            Container(shared, service["hostname"], number, service["environment"])
        )
        nodes[-1].writable_tmp = any(x.split(":")[0] == "/tmp" for x in service["tmpfs"])
        nodes[-1].publish(name)
    assert not nodes[0].is_healthy()
    start(nodes, "the Compose services")
    assert all(node.is_healthy() for node in nodes)
    assert nodes[0].succeeds(EXPORT_CSV)
    stop(nodes)


def check_kubernetes(shared: Path) -> None:
    text = (DEPLOY / "container/kubernetes.yaml").read_text()
    service, stateful_set = yaml.safe_load_all(text)
    pod = stateful_set["spec"]["template"]["spec"]
    [spec] = pod["containers"]
    environment = {variable["name"]: variable["value"] for variable in spec["env"]}
    ports = {port["name"]: port["containerPort"] for port in spec["ports"]}
    nodes = [
        Container(shared, f"starling-{index}", 11 + index, environment, spec["args"])
        for index in range(stateful_set["spec"]["replicas"])
    ]
    for node in nodes:
        node.writable_tmp = any(x["mountPath"] == "/tmp" for x in spec["volumeMounts"])
        node.publish(f"{node.name}.{service['metadata']['name']}")
        os.chown(node.volume, 0, pod["securityContext"]["fsGroup"])
    for what in ["new pods", "restarted pods"]:
        for node in nodes:
            shell(f"chmod -R g+rwX '{node.volume}'; chmod g+s '{node.volume}'")
        start(nodes, what)
        for kind in ["startupProbe", "livenessProbe", "readinessProbe"]:
            probe = spec[kind]["httpGet"]
            assert get(nodes[0].address, ports[probe["port"]], probe["path"]), kind
        assert nodes[0].succeeds(EXPORT_CSV)
        stop(nodes)


def identical_hosts(shared: Path, numbers: range) -> list[Container]:
    nodes = [Container(shared, f"shop-{number}", number) for number in numbers]
    for node in nodes:
        node.publish("fleet.test")
        (node.volume / "starling.toml").write_text(FLEET_CONFIG)
    return nodes


def check_islands(shared: Path) -> None:
    nodes = identical_hosts(shared, range(21, 25))
    block = "ip -n {} route {} blackhole {}"
    pairs = [(a.name, b.address) for a in nodes[:2] for b in nodes[2:]]
    for name, address in pairs:
        shell(block.format(name, "add", address))
    start(nodes[:2], "two hosts")
    start(nodes[2:], "two hosts that cannot reach the first two")
    for name, address in pairs:
        shell(block.format(name, "delete", address))
    until("both groups meet through the DNS name", lambda: is_formed(nodes))
    stop(nodes)


def query(expression: str) -> Any:
    body = get("127.0.0.1", 9090, f"/api/v1/query?query={quote(expression)}")
    return json.loads(body)["data"]["result"] if body else []


def alerts() -> set[tuple[str, str, str]]:
    labels = (row["metric"] for row in query("ALERTS"))
    return {(x["alertname"], x["alertstate"], x.get("instance", "")) for x in labels}


def until_alerts(what: str, expected: set[tuple[str, str, str]]) -> None:
    """Waits for exactly these alerts. Prints each change, to show which rule is late."""
    last = None

    def matches() -> bool:
        nonlocal last
        current = alerts()
        if current != last:
            print(time.strftime("%T"), "alerts:", sorted(current), flush=True)
        last = current
        return current == expected

    until(what, matches, 300)


def check_monitoring(shared: Path) -> None:
    nodes = identical_hosts(shared, range(31, 41))
    start(nodes, "ten hosts with one configuration file", FORMATION_SECONDS_MAX)
    targets = [f"{node.address}:4712" for node in nodes]
    config = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(DEPLOY / "monitoring/alerts.yml")],
        "scrape_configs": [
            {"job_name": "starling", "static_configs": [{"targets": targets}]}
        ],
    }
    (shared / "prometheus.yml").write_text(yaml.safe_dump(config))
    flags = "--config.file=prometheus.yml --storage.tsdb.path=tsdb --log.level=error"
    prometheus = subprocess.Popen(["prometheus", *flags.split()], cwd=shared)
    until("all are scraped", lambda: len(query("up == 1")) == len(nodes))
    until_alerts("no alert is pending", set())

    # The isolated host can still reach Prometheus, whose address is outside this /25.
    shell(f"ip -n {nodes[-1].name} route add blackhole 10.77.0.0/25")
    expected = {
        ("StarlingIsolated", "firing", targets[-1]),
        ("StarlingMembersAway", "pending", ""),
    }
    until_alerts("only the cut host's alert fires", expected)
    assert get(nodes[-1].address, 4712, "/readyz?synced")
    dashboard = json.loads((DEPLOY / "monitoring/dashboard.json").read_text())
    for panel in dashboard["panels"]:
        expression = panel["targets"][0]["expr"].replace("$instance", ".*")
        assert query(expression.replace("$__rate_interval", "5m")), panel["title"]
    print("ok: every dashboard query returns data")
    shell(f"ip -n {nodes[-1].name} route delete blackhole 10.77.0.0/25")
    until_alerts("the alerts clear", set())
    prometheus.terminate()
    prometheus.wait()
    stop(nodes)


def main(binary: str) -> None:
    os.umask(0o022)
    create_bridge()
    for check in [check_compose, check_kubernetes, check_islands, check_monitoring]:
        shared = Path(tempfile.mkdtemp(prefix="starling-deployment-"))
        print(f"{check.__name__}: logs are kept in {shared} on failure", flush=True)
        (shared / "bin").mkdir()
        shutil.copy(binary, shared / "bin/starling")
        init = [binary, "space", "init", "shops", "--out", str(shared / "secrets")]
        subprocess.run(init, check=True, stdout=subprocess.DEVNULL)
        check(shared)
        shutil.rmtree(shared)


if __name__ == "__main__":
    if sys.argv[2:] == ["--in-namespaces"] and os.getpid() == 1:
        main(sys.argv[1])
    elif len(sys.argv) == 2:
        unshare = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc"]
        os.execvp(
            "unshare", [*unshare, sys.executable, "-B", *sys.argv, "--in-namespaces"]
        )
    else:
        sys.exit(__doc__)
