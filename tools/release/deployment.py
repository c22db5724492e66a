"""Runs the Compose, Kubernetes and monitoring files against real nodes.

Usage, as root: deployment.py BASE TARBALL OLD_BINARY OLD_COMMIT [CHECK]...

BASE is a tar file of Debian with ca-certificates, and TARBALL is the package to test.
The upgrades start from OLD_BINARY, with the files of OLD_COMMIT.
Everything runs in private network, mount and PID namespaces.
"""

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Any
from urllib.parse import quote

import container_guide as guide
import yaml
from cluster import get
from containers import DATA, Container, Spec, set_up, shell, succeeds, until, volume

DEPLOY = guide.ROOT / "deploy"
FLEET_CONFIG = 'bootstrap = "/run/secrets/bootstrap"\njoin = ["fleet.test"]\n'
FORMATION_SECONDS_MAX = 15


def is_formed(nodes: list[Container]) -> bool:
    alive = f'starling_members{{state="alive"}} {len(nodes) - 1}\n'
    return all(
        get(node.address, 4712, "/readyz")
        and alive in get(node.address, 4712, "/metrics")
        for node in nodes
    )


def start(nodes: list[Container], what: str, seconds: float = 90) -> None:
    for node in nodes:
        node.start()
    until(f"{what} form a fleet", lambda: is_formed(nodes), seconds)
    write = f"starling inc visits /count --confirm {len(nodes) - 1} --timeout 30s"
    assert succeeds(nodes[0].inside(write.split()))


def stop(nodes: list[Container]) -> None:
    for node in nodes:
        node.stop()


def identical_hosts(numbers: range) -> list[Container]:
    shell("starling space init shops --out secrets; chmod 644 secrets/bootstrap")
    image = shell("docker-compose config --images").split()[0]
    nodes = [Container(f"shop-{number}") for number in numbers]
    for node in nodes:
        spec = Spec(image)
        spec.read_only["/run/secrets/bootstrap"] = Path("secrets/bootstrap").resolve()
        spec.writable[DATA] = volume(node.name, spec.image)
        (spec.writable[DATA] / "starling.toml").write_text(FLEET_CONFIG)
        node.create(spec)
        node.publish(["fleet.test"])
    return nodes


def check_islands() -> None:
    nodes = identical_hosts(range(21, 25))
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


def check_monitoring() -> None:
    nodes = identical_hosts(range(31, 41))
    start(nodes, "ten hosts with one configuration file", FORMATION_SECONDS_MAX)
    targets = [f"{node.address}:4712" for node in nodes]
    config = {
        "global": {"scrape_interval": "5s", "evaluation_interval": "5s"},
        "rule_files": [str(DEPLOY / "monitoring/alerts.yml")],
        "scrape_configs": [
            {"job_name": "starling", "static_configs": [{"targets": targets}]}
        ],
    }
    Path("prometheus.yml").write_text(yaml.safe_dump(config))
    flags = "--config.file=prometheus.yml --storage.tsdb.path=tsdb --log.level=error"
    prometheus = subprocess.Popen(["prometheus", *flags.split()])
    until("all are scraped", lambda: len(query("up == 1")) == len(nodes))
    until_alerts("no alert is pending", set())

    # The isolated host can still reach Prometheus, whose address is outside this /25.
    shell(f"ip -n {nodes[-1].name} route add blackhole 10.77.0.0/25")
    expected = {
        ("StarlingIsolated", "firing", targets[-1]),
        ("StarlingMembersAway", "pending", ""),
    }
    until_alerts("only the cut host's alert fires", expected)
    assert get(nodes[-1].address, 4712, "/readyz")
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


def install_commands(work: Path) -> None:
    """Puts the packaged `starling` on PATH, with stand-ins for what needs an engine."""
    imitate = f'exec {sys.executable} -B {guide.ROOT}/tools/release/containers.py "$@"'
    kubectl = f'[ "$1" = exec ] && {imitate}\nexec {shutil.which("kubectl")} "$@"'
    (work / "bin").mkdir()
    for name, script in [("docker", imitate), ("kubectl", kubectl)]:
        (work / "bin" / name).write_text(f"#!/bin/sh\n{script}\n")
        (work / "bin" / name).chmod(0o755)
    os.environ["PATH"] = f"{work}/bin:{work}/new/dist/package/bin:{os.environ['PATH']}"


def build_image(directory: Path, tarball: str) -> None:
    shell(f"""install -D -t {directory}/dist '{tarball}'
        install -D -t {directory}/deploy/container {DEPLOY}/container/Dockerfile
        cp {guide.ROOT}/.dockerignore {directory}
        cd {directory}
        {guide.blocks("Container image", "install.md")[0]}""")


def build_old_image(directory: Path, binary: str, commit: str) -> None:
    # It gets a tag of its own, because this checkout may still have the same version.
    shell(f"""install -D '{binary}' {directory}/bin/starling
        cd {directory}
        git -C {guide.ROOT} archive {commit}:deploy/container | tar -x
        sed -i 's/image: "*starling:.*/image: starling:old/' *.yaml
        docker build --build-context package=$PWD -t starling:old {DEPLOY}/container""")


CHECKS = {
    "chart": guide.check_chart,
    "compose": guide.check_compose,
    "compose-upgrade": guide.check_compose_upgrade,
    "kubernetes": guide.check_kubernetes,
    "kubernetes-upgrade": guide.check_kubernetes_upgrade,
    "islands": check_islands,
    "monitoring": check_monitoring,
}


def main(
    base: str, tarball: str, old_binary: str, old_commit: str, *names: str
) -> None:
    os.umask(0o022)
    work = Path(tempfile.mkdtemp(prefix="starling-deployment-"))
    print(f"logs are kept in {work} on failure", flush=True)
    set_up(work, Path(base).resolve())
    install_commands(work)
    build_image(work / "new", tarball)
    build_old_image(work / "old", old_binary, old_commit)
    for name in names or CHECKS:
        print("---", name, flush=True)
        guide.enter_copy(work / name)
        CHECKS[name]()
    shell("umount --recursive /var/lib")
    shutil.rmtree(work)


if __name__ == "__main__":
    if sys.argv[-1] == "--in-namespaces" and os.getpid() == 1:
        main(*sys.argv[1:-1])
    elif len(sys.argv) >= 5 and set(sys.argv[5:]) <= CHECKS.keys():
        unshare = ["unshare", "--net", "--pid", "--kill-child", "--mount-proc"]
        os.execvp(
            "unshare", [*unshare, sys.executable, "-B", *sys.argv, "--in-namespaces"]
        )
    else:
        sys.exit(f"{__doc__}\nChecks: {', '.join(CHECKS)}")
