"""A real Kubernetes API server and controllers, whose pods run through containers.py.

The kubelet's part is imitated: volumes, `fsGroup`, Secret mounts and probes. A Service
is only a DNS name. Nothing is scheduled, and only a pod's first container runs.
"""

import base64
import http.client
import json
import os
import secrets
import ssl
import subprocess
import tempfile
import threading
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from containers import GATEWAY, STATE, Container, Spec, shell, succeeds, until

ETCD = "etcd --data-dir etcd"
API_SERVER = f"""kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir .
    --bind-address 127.0.0.1 --advertise-address {GATEWAY} --token-auth-file users
    --service-cluster-ip-range 10.78.0.0/24 --service-account-issuer check
    --service-account-key-file accounts.key
    --service-account-signing-key-file accounts.key"""
CONTROLLERS = """kube-controller-manager --kubeconfig config --leader-elect=false
    --secure-port 0 --controllers
    statefulset,deployment,replicaset,serviceaccount,pvc-protection,disruption"""
PROBES = ["startupProbe", "livenessProbe", "readinessProbe"]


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


@contextmanager
def cluster() -> Iterator[None]:
    """Runs an empty cluster under the `restricted` policy, and points kubectl at it."""
    home = Path(tempfile.mkdtemp(prefix="cluster-", dir=STATE))
    token = secrets.token_hex()
    os.environ["KUBECONFIG"] = str(home / "config")
    os.environ["KUBECACHEDIR"] = str(home / "cache")
    shell(f"""cd {home}
        echo {token},admin,admin,system:masters > users
        openssl genrsa -out accounts.key 2048
        kubectl config set-cluster check --server https://127.0.0.1:6443 \\
            --certificate-authority apiserver.crt
        kubectl config set-credentials admin --token {token}
        kubectl config set-context check --cluster check --user admin
        kubectl config use-context check""")

    def spawn(command: str) -> subprocess.Popen[bytes]:
        with (home / "log").open("a") as log:
            return subprocess.Popen(command.split(), cwd=home, stdout=log, stderr=log)

    servers = [spawn(ETCD), spawn(API_SERVER)]
    label = "kubectl label ns default pod-security.kubernetes.io/enforce=restricted"
    until("the API server answers", lambda: succeeds(label.split()))
    servers.append(spawn(CONTROLLERS))
    kubelet = Kubelet(Api(home / "apiserver.crt", token))
    kubelet.start()
    yield
    kubelet.stop()
    for server in servers:
        server.kill()
        server.wait()


class Api:
    """The core resources of the default namespace. kubectl is too slow for polling."""

    def __init__(self, certificate: Path, token: str) -> None:
        context = ssl.create_default_context(cafile=certificate)
        self._server = http.client.HTTPSConnection("127.0.0.1", 6443, context=context)
        self._headers = {
            "Authorization": f"Bearer {token}",
            "Content-Type": "application/merge-patch+json",
        }

    def call(self, method: str, path: str, body: str | None = None) -> Any:
        url = f"/api/v1/namespaces/default/{path}"
        self._server.request(method, url, body, self._headers)
        return json.load(self._server.getresponse())

    def by_name(self, kind: str) -> dict[str, Any]:
        return {x["metadata"]["name"]: x for x in self.call("GET", kind)["items"]}


class Kubelet(threading.Thread):
    """Keeps one container for each pod, and reports whether it is ready."""

    def __init__(self, api: Api) -> None:
        super().__init__(daemon=True)
        self._api = api
        self._containers: dict[str, Container] = {}
        self._stopping = threading.Event()

    def run(self) -> None:
        try:
            while not self._stopping.wait(1):
                self._reconcile()
        except Exception:  # noqa: BLE001 - Any failure ends the check.
            # The main thread would wait for its pods forever.
            traceback.print_exc()
            os._exit(1)

    def stop(self) -> None:
        self._stopping.set()
        self.join()
        for container in self._containers.values():
            container.stop()

    def _reconcile(self) -> None:
        pods = {x["metadata"]["uid"]: x for x in self._api.by_name("pods").values()}
        for uid in self._containers.keys() - pods.keys():
            self._containers.pop(uid).stop()
        stored = self._api.by_name("secrets")
        services = self._api.by_name("services")
        for uid, pod in pods.items():
            project_secrets(pod, stored)
            if uid in self._containers:
                self._report(pod, self._containers[uid], services)
            elif spec := container_spec(
                pod, self._api.by_name("persistentvolumeclaims")
            ):
                container = self._containers[uid] = Container(pod["metadata"]["name"])
                container.create(spec)
                container.publish(dns_names(pod, services))
                container.start()

    def _report(self, pod: Any, container: Container, services: dict[str, Any]) -> None:
        ready = {"type": "Ready", "status": str(passes_probes(pod, container.address))}
        pod["status"] = {"phase": "Running", "conditions": [ready]}
        container.publish(dns_names(pod, services))
        # The UID keeps the report from reaching a new pod with the same name.
        patch = {"metadata": {"uid": pod["metadata"]["uid"]}, "status": pod["status"]}
        self._api.call("PATCH", f"pods/{container.name}/status", json.dumps(patch))


def first_container(pod: Any) -> Any:
    return pod["spec"].get("initContainers", pod["spec"]["containers"])[0]


def passes_probes(pod: Any, address: str) -> bool:
    container = first_container(pod)
    ports = {port["name"]: port["containerPort"] for port in container.get("ports", [])}
    probes = [container[kind]["httpGet"] for kind in PROBES if kind in container]
    return all(get(address, ports.get(x["port"], x["port"]), x["path"]) for x in probes)


def dns_names(pod: Any, services: dict[str, Any]) -> list[str]:
    ready = {"type": "Ready", "status": "True"} in pod["status"].get("conditions", [])
    labels = pod["metadata"].get("labels", {})
    names = []
    for name, service in services.items():
        selector = service["spec"].get("selector")
        selected = selector and selector.items() <= labels.items()
        if selected and (ready or service["spec"].get("publishNotReadyAddresses")):
            names.append(name)
            if pod["spec"].get("subdomain") == name:
                names.append(f"{pod['spec']['hostname']}.{name}")
    return names


def directory(owner: Any, name: str = "") -> Path:
    """Returns the storage of a claim, or of a pod's own volume."""
    path = STATE / f"volumes/{owner['metadata']['uid']}/{name}"
    path.mkdir(parents=True, exist_ok=True)
    return path


def project_secrets(pod: Any, stored: dict[str, Any]) -> None:
    """Updates a pod's Secret volumes by swapping the link `..data`, as a kubelet does."""
    for volume in (x for x in pod["spec"]["volumes"] if "secret" in x):
        root = directory(pod, volume["name"])
        secret = stored.get(volume["secret"]["secretName"])
        if not secret:
            assert volume["secret"].get("optional"), f"missing Secret: {volume}"
            continue
        version = root / f"..{secret['metadata']['resourceVersion']}"
        if version.exists():
            continue
        version.mkdir()
        for key, value in secret["data"].items():
            (version / key).write_bytes(base64.b64decode(value))
            (version / key).chmod(volume["secret"]["defaultMode"])
            os.chown(version / key, 0, pod["spec"]["securityContext"]["fsGroup"])
            if not (root / key).is_symlink():
                (root / key).symlink_to(f"..data/{key}")
        (root / "..new").symlink_to(version.name)
        (root / "..new").replace(root / "..data")


def container_spec(pod: Any, claims: dict[str, Any]) -> Spec | None:
    """Prepares a pod's volumes. Returns None while one of its claims is missing."""
    container = first_container(pod)
    spec = Spec(container["image"], container.get("command"), container.get("args"))
    spec.environment = {x["name"]: x["value"] for x in container.get("env", [])}
    volumes = {volume["name"]: volume for volume in pod["spec"]["volumes"]}
    for mount in container["volumeMounts"]:
        volume = volumes[mount["name"]]
        path = directory(pod, volume["name"])
        if "secret" in volume:
            spec.read_only[mount["mountPath"]] = path
            continue
        if "persistentVolumeClaim" in volume:
            claim = claims.get(volume["persistentVolumeClaim"]["claimName"])
            if not claim or "deletionTimestamp" in claim["metadata"]:
                return None
            path = directory(claim)
        else:
            path.chmod(0o777)
        # Some storage drivers do this at every mount, whatever the change policy.
        group = pod["spec"]["securityContext"]["fsGroup"]
        shell(f"chgrp -R {group} {path}; chmod -R g+rwX {path}; chmod g+s {path}")
        spec.writable[mount["mountPath"]] = path
    return spec
