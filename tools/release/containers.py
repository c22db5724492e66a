"""Builds and runs the image on a host that has no container engine.

Podman builds it. Bubblewrap runs it with its user and environment, as PID 1 on a
read-only root. Each start has a new address, which dnsmasq serves. Seccomp, limits and
restart policies are left out.

As a program, this stands in for the manual's `docker` commands and for `kubectl exec`.
Its state is therefore kept in files, in the /run of deployment.py's mount namespace.
"""

import json
import os
import shlex
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

STATE = Path("/run/containers-check")
GATEWAY = "10.77.0.254"
DATA = "/var/lib/starling"
# Docker kills a container that takes longer.
STOP_SECONDS_MAX = 10


def shell(script: str) -> str:
    command = ["bash", "-e", "-o", "pipefail", "-c", script]
    return subprocess.check_output(command, stdin=subprocess.DEVNULL, text=True)


def succeeds(command: list[str]) -> bool:
    result = subprocess.run(command, input=b"", capture_output=True, timeout=60, check=False)
    return result.returncode == 0


def until(what: str, condition: Callable[[], object], seconds: float = 90) -> None:
    start = time.monotonic()
    while not condition():
        assert time.monotonic() - start < seconds, f"not within {seconds} s: {what}"
        time.sleep(0.5)
    print(f"ok after {time.monotonic() - start:.1f} s: {what}", flush=True)


def set_up(work: Path, base: Path) -> None:
    """Prepares new network and mount namespaces. `base` replaces both Debian images."""
    os.environ["CONTAINERS_CONF"] = f"{STATE}/containers.conf"
    (work / "containers.conf").write_text(
        f'[network]\nnetwork_backend = "netavark"\nnetwork_config_dir = "{work}/nets"\n'
    )
    shell(f"""mount -t tmpfs none /run
        mount -t tmpfs none /dev/shm
        ln -s '{work}' {STATE}
        cd {STATE}
        mkdir storage images names volumes running logs
        mount --bind storage /var/lib
        for path in $(findmnt -Rrno TARGET /sys/fs/cgroup); do
            mount -o remount,bind,ro "$path"
        done
        ip link set lo up
        ip link add fleet up address 02:00:00:00:00:01 type bridge
        ip address add {GATEWAY}/24 dev fleet
        echo 'nameserver {GATEWAY}' > resolv.conf
        dnsmasq --conf-file=/dev/null --user=root --no-resolv --no-hosts --local=/#/ \\
            --addn-hosts={STATE}/names --pid-file={STATE}/dns.pid
        podman import --quiet '{base}' debian:bookworm-slim
        podman tag debian:bookworm-slim buildpack-deps:bookworm-curl""")


def build(arguments: list[str]) -> None:
    tag = arguments[arguments.index("-t") + 1]
    flags = "--quiet --pull-never --isolation chroot --format docker"
    shell(f"""podman build {flags} {shlex.join(arguments)}
        podman inspect {tag} > {STATE}/images/{tag}.json
        ln -s "$(podman image mount {tag})" {STATE}/images/{tag}""")


def inspect(image: str) -> Any:
    return json.loads((STATE / f"images/{image}.json").read_text())[0]


def volume(name: str, image: str) -> Path:
    """Returns a named volume. A new one is a copy of the image's data directory."""
    path = STATE / "volumes" / name
    if not path.exists():
        shell(f"cp -a {STATE}/images/{image}{DATA} {path}")
    return path


@dataclass
class Spec:
    """What a container runs. Mounts map a path in the container to one on the host."""

    image: str
    entrypoint: list[str] | None = None
    args: list[str] | None = None
    environment: dict[str, str] = field(default_factory=dict)
    writable: dict[str, Path] = field(default_factory=dict)
    read_only: dict[str, Path] = field(default_factory=dict)
    tmpfs: list[str] = field(default_factory=list)

    def command(self) -> list[str]:
        config = inspect(self.image)["Config"]
        if self.entrypoint:
            return self.entrypoint + (self.args or [])
        return [*config["Entrypoint"], *(self.args or config["Cmd"])]

    def as_user(self) -> list[str]:
        config = inspect(self.image)["Config"]
        user, group = config["User"].split(":")
        prefix = f"""setpriv --reuid {user} --regid {group} --clear-groups --no-new-privs
            --bounding-set -all --inh-caps -all env -i HOME=/"""
        variables = [f"{name}={value}" for name, value in self.environment.items()]
        return [*prefix.split(), *config["Env"], *variables]

    def mounts(self) -> list[str]:
        flags = f"""--ro-bind {STATE}/images/{self.image}/ / --proc /proc --dev /dev
            --ro-bind {STATE}/resolv.conf /etc/resolv.conf
            --tmpfs /run --perms 755 --dir /run/secrets""".split()
        for target in self.tmpfs:
            flags += ["--perms", "1777", "--tmpfs", target]
        for target, source in self.writable.items():
            flags += ["--bind", str(source), target]
        for target, source in self.read_only.items():
            flags += ["--ro-bind", str(source), target]
        return flags


class Container:
    """A container and its network namespace, which have the same name."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.log = STATE / "logs" / name
        self._state = STATE / "running" / name

    def exists(self) -> bool:
        return self._state.exists()

    def has(self, spec: Spec) -> bool:
        return self.exists() and (self._state / "spec").read_text() == repr(spec)

    @property
    def address(self) -> str:
        return (self._state / "address").read_text()

    def create(self, spec: Spec) -> None:
        self._state.mkdir()
        (self._state / "spec").write_text(repr(spec))
        (self._state / "user").write_text(shlex.join(spec.as_user()))
        (self._state / "run").write_text(
            f"ip netns exec {self.name} bwrap --unshare-pid --as-pid-1 --unshare-uts "
            f"--hostname {self.name} --chdir / --info-fd 3 3> {self._state}/info "
            + shlex.join(spec.mounts() + spec.as_user() + spec.command())
        )
        number = int(shell(f"echo >> {STATE}/leases; wc -l < {STATE}/leases"))
        (self._state / "address").write_text(f"10.77.0.{number}")
        shell(f"""ip netns add {self.name}
            ip link add v{number} up master fleet type veth peer eth0 netns {self.name}
            ip -n {self.name} address add {self.address}/24 dev eth0
            ip -n {self.name} link set eth0 up
            ip -n {self.name} link set lo up""")

    def publish(self, names: list[str]) -> None:
        """Replaces the DNS names that lead to this container."""
        records = "".join(f"{self.address} {name}\n" for name in names)
        (STATE / "names" / self.name).write_text(records)
        os.kill(int((STATE / "dns.pid").read_text()), signal.SIGHUP)

    def run(self) -> None:
        """Runs the command in the foreground, and removes the container."""
        subprocess.run(["sh", self._state / "run"], check=True)
        self._remove()

    def start(self) -> None:
        shell(f"""cd {self._state}
            (set +e; sh run; echo $? > exiting; mv exiting exit) &>> {self.log} &
            until [[ -s info || -e exit ]]; do sleep 0.1; done""")

    def stop(self) -> None:
        """Stops and removes the container. Fails if it had ended by itself."""
        status = self._state / "exit"
        assert not status.exists(), self.log.read_text()
        os.kill(self._pid(), signal.SIGTERM)
        until(f"{self.name} stops", status.exists, STOP_SECONDS_MAX)
        assert int(status.read_text()) == 0, self.log.read_text()
        self._remove()

    def inside(self, command: list[str]) -> list[str]:
        """Returns a command line that runs `command` in the container."""
        enter = f"nsenter --all --root --wd --target {self._pid()}".split()
        return enter + shlex.split((self._state / "user").read_text()) + command

    def _pid(self) -> int:
        return int(json.loads((self._state / "info").read_text())["child-pid"])

    def _remove(self) -> None:
        self.publish([])
        shell(f"ip -n {self.name} link delete eth0; ip netns delete {self.name}")
        shutil.rmtree(self._state)


class Compose:
    """The project in the working directory, as the real Compose resolves it."""

    def __init__(self) -> None:
        config = shell("docker-compose --profile '*' config --format json")
        self._project = json.loads(config)
        self._services = self._project["services"]

    def up(self, name: str) -> None:
        container = Container(name)
        spec = self._spec(name)
        if container.has(spec):
            return
        if container.exists():
            container.stop()
        container.create(spec)
        network = self._services[name]["networks"]["default"] or {}
        container.publish([name, *network.get("aliases", [])])
        container.start()

    def up_and_wait(self) -> None:
        names = [name for name, x in self._services.items() if "profiles" not in x]
        for name in names:
            self.up(name)
        until("all are healthy", lambda: all(map(self._is_healthy, names)))

    def run(self, name: str, args: list[str]) -> None:
        spec = self._spec(name)
        spec.args = args
        container = Container(f"{name}-run")
        container.create(spec)
        container.run()

    def down(self) -> None:
        for container in filter(Container.exists, map(Container, self._services)):
            container.stop()
        for named in self._project["volumes"].values():
            shutil.rmtree(STATE / "volumes" / named["name"])

    def _is_healthy(self, name: str) -> bool:
        _, *command = inspect(self._services[name]["image"])["Healthcheck"]["Test"]
        return succeeds(Container(name).inside(command))

    def _spec(self, name: str) -> Spec:
        service = self._services[name]
        spec = Spec(service["image"], service["entrypoint"], service["command"])
        spec.environment = service["environment"]
        spec.tmpfs = [mount.split(":")[0] for mount in service["tmpfs"]]
        for secret in service.get("secrets", []):
            file = self._project["secrets"][secret["source"]]["file"]
            spec.read_only[secret["target"]] = Path(file)
        for mount in service["volumes"]:
            if mount["type"] == "volume":
                named = self._project["volumes"][mount["source"]]
                spec.writable[mount["target"]] = volume(named["name"], spec.image)
            else:
                # Docker creates a missing directory too.
                Path(mount["source"]).mkdir(exist_ok=True)
                spec.read_only[mount["target"]] = Path(mount["source"])
        return spec


def execute(name: str, command: list[str]) -> None:
    # Docker and kubectl give a command a pipe, never the file to which their own output is redirected.
    os.execvp("bash", ["bash", "-o", "pipefail", "-c", '"$@" | cat', "bash", *Container(name).inside(command)])


def main(arguments: list[str]) -> None:
    match arguments:
        case ["build", *rest]:
            build(rest)
        case ["volume", "rm", name]:
            shutil.rmtree(STATE / "volumes" / name)
        case ["compose", "up", "--wait"]:
            Compose().up_and_wait()
        case ["compose", "up", "-d", name]:
            Compose().up(name)
        case ["compose", "run", "--rm", "-T", name, *rest]:
            Compose().run(name, rest)
        case ["compose", "rm", "--stop", "--force", name]:
            Container(name).stop()
        case ["compose", "--profile", "app", "down", "--volumes"]:
            Compose().down()
        case ["compose", "exec", "-T", name, *rest] | ["compose", "exec", name, *rest]:
            execute(name, rest)
        case ["exec", "-i", name, "--", *rest] | ["exec", name, "--", *rest]:
            execute(name, rest)
        case _:
            sys.exit(f"containers.py does not imitate: {shlex.join(arguments)}")


if __name__ == "__main__":
    main(sys.argv[1:])
