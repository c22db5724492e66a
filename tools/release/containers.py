"""Emulates a container engine by running the image's command in namespaces."""

import json
import os
import subprocess
from dataclasses import dataclass, field
from pathlib import Path

DEPLOY = Path(__file__).resolve().parents[2] / "deploy"

# Arguments: shared directory, host name, secret path, user, mount options of /tmp, command.
SANDBOX = """
shared=$1 name=$2 secret=$3 user=$4 tmp=$5; shift 5
hostname "$name"
mount --bind "$shared/hosts" /etc/hosts
mount --bind "$shared/bin" /usr/local/bin
mount -t tmpfs tmpfs /run
install -D -m 440 -g "${user#*:}" "$shared/secrets/bootstrap" "$secret"
mount -t tmpfs tmpfs /var/lib
mkdir /var/lib/starling
mount --bind "$shared/$name" /var/lib/starling
mount -t tmpfs -o "$tmp" tmpfs /tmp
for path in / /run /var/lib; do mount -o remount,bind,ro $path; done
cd /
exec setpriv --reuid "${user%:*}" --regid "${user#*:}" --clear-groups \\
    --no-new-privs --bounding-set -all "$@"
"""


def shell(script: str) -> None:
    subprocess.run(["sh", "-ec", script], check=True)


def dockerfile(instruction: str) -> list[str]:
    lines = (DEPLOY / "container/Dockerfile").read_text().splitlines()
    parts = (line.partition(" ") for line in lines)
    return [rest for first, _, rest in parts if first == instruction]


def create_bridge() -> None:
    shell("""mount -t tmpfs tmpfs /run
        ip link set lo up
        ip link add fleet type bridge
        ip address add 10.77.0.254/24 dev fleet
        ip link set fleet up""")


@dataclass
class Container:
    """One node with its own network, a read-only root and the image's user."""

    shared: Path
    name: str
    number: int
    environment: dict[str, str] = field(default_factory=dict)
    args: list[str] | None = None
    writable_tmp: bool = False

    def __post_init__(self) -> None:
        self.address = f"10.77.0.{self.number}"
        self.volume = self.shared / self.name
        self.volume.mkdir(mode=0o700)
        uid, gid = dockerfile("USER")[0].split(":")
        os.chown(self.volume, int(uid), int(gid))
        name = self.name
        shell(f"""ip netns add {name}
            ip link add {name} type veth peer name eth0 netns {name}
            ip link set {name} master fleet up
            ip -n {name} address add {self.address}/24 dev eth0
            ip -n {name} link set eth0 up
            ip -n {name} link set lo up""")

    def publish(self, dns_name: str) -> None:
        with (self.shared / "hosts").open("a") as hosts:
            hosts.write(f"{self.address} {dns_name}\n")

    def _spawn(self, command: list[str]) -> subprocess.Popen[bytes]:
        environment = dict(pair.split("=", 1) for pair in dockerfile("ENV"))
        environment |= self.environment
        environment |= {"PATH": "/usr/local/bin:/usr/sbin:/usr/bin"}
        # Makes /etc/hosts return every address of a name, as DNS does.
        environment |= {"RESOLV_MULTI": "on"}
        secret = environment.get("STARLING_BOOTSTRAP", "/run/secrets/bootstrap")
        enter = f"ip netns exec {self.name} unshare --mount --uts sh -ec".split()
        sandbox = [SANDBOX, "-", str(self.shared), self.name, secret]
        tmp = "rw" if self.writable_tmp else "ro"
        with (self.shared / f"{self.name}.log").open("a") as log:
            return subprocess.Popen(
                enter + sandbox + dockerfile("USER") + [tmp] + command,
                env=environment,
                stdout=log,
                stderr=log,
            )

    def start(self) -> None:
        args = self.args or json.loads(dockerfile("CMD")[0])
        self._process = self._spawn(json.loads(dockerfile("ENTRYPOINT")[0]) + args)

    def stop(self) -> None:
        self._process.terminate()
        assert self._process.wait(30) == 0, self.name

    def succeeds(self, command: list[str]) -> bool:
        return self._spawn(command).wait(60) == 0

    def is_healthy(self) -> bool:
        return self.succeeds(json.loads(dockerfile("HEALTHCHECK")[0].split("CMD")[1]))
