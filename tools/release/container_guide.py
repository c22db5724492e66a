"""Runs the commands of docs/operate/containers.md, with faults between its sections.

deployment.py calls these checks. As a program, this runs the Compose part on the host's
Docker, under a project name of its own. It then needs the image, Helm and `starling`.
"""

import json
import os
import re
import secrets
import shutil
import ssl
import subprocess
import tempfile
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import yaml
from cluster import cluster
from containers import Container, shell, until

ROOT = Path(__file__).resolve().parents[2]
APPLY = "kubectl apply --server-side"
ROLLOUT = "kubectl rollout status statefulset/starling --timeout 5m"
DOWN = "docker compose --profile app down --volumes"
PLAIN_CHART = "chart --set allowPlainHttp=true"
# The CLI's exit codes.
DENIED = 4
UNHEALTHY = 8


def blocks(heading: str, page: str = "containers.md") -> list[str]:
    """Returns a section's code blocks, without the `console` ones that the CLI's tests run."""
    text = (ROOT / "docs/operate" / page).read_text()
    section = text.split(f"# {heading}\n")[1].split("\n##")[0]
    found = re.findall(r"```(\w*)\n(.*?)```", section, re.DOTALL)
    return [block for language, block in found if language != "console"]


def attempt(command: str) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, shell=True, input="", capture_output=True, text=True, check=False)


def prints(command: str, output: str) -> None:
    until(f"{command}: {output}", lambda: attempt(command).stdout.strip() == output)


def exits(command: str, code: int) -> None:
    until(f"{command} exits {code}", lambda: attempt(command).returncode == code)


def follow(heading: str, block: int = 0) -> None:
    """Runs a block of the manual. A command with output is repeated until it matches."""
    text = blocks(heading)[block].replace("\\\n", "")
    text = text.replace("starling_node", "${COMPOSE_PROJECT_NAME:-starling}_node")
    steps = re.split(r"^\$ ", text, flags=re.MULTILINE)[1:]
    assert steps, heading
    for step in steps:
        command, _, output = step.strip().partition("\n")
        if output:
            prints(command, output)
        else:
            print("$", command, flush=True)
            print(shell(command), end="")


@dataclass
class Fleet:
    """Three nodes, and the command that runs a program in the one named `{}`."""

    nodes: list[str]
    template: str

    def cli(self, index: int) -> str:
        return self.template.format(self.nodes[index]) + " starling"

    def keys(self) -> list[str]:
        ids = [shell(f"{self.cli(index)} id --output json") for index in range(3)]
        return [json.loads(text)["key"] for text in ids]

    def application_works(self, index: int = 0) -> None:
        text = secrets.token_hex(4)
        shell(f"""{self.cli(index)} set app/flags/banner /text '"{text}"'""")
        prints(f"{self.cli(index)} get app/seen /text --raw", text)

    def token_gets(self, code: int) -> None:
        """Waits until a read with the token exits with `code` on every node."""
        read = "starling ls app/ --node http://127.0.0.1:4711"
        with_token = f"sh -c 'cat > /tmp/token; {read} --token-file /tmp/token'"
        for enter in map(self.template.format, self.nodes):
            exits(f"{enter} {with_token} < secrets/app/token", code)
            assert attempt(f"{enter} {read}").returncode == DENIED

    def replace_volume(self, heading: str) -> None:
        os.environ["KEY"] = self.keys()[2]
        follow(heading)
        exits(f"{self.cli(2)} id --output json | grep '\"key\"' | grep -v $KEY", 0)
        self.token_gets(0)
        prints(f"{self.cli(2)} get app/seen --raw | grep -c text", "1")
        self.application_works(2)
        exits(f"{self.cli(0)} status --check", UNHEALTHY)
        follow(heading, 1)

    def restore(self, heading: str, index: int) -> None:
        key = self.keys()[index]
        follow(heading)
        assert Path(f"secrets/{self.nodes[index]}.backup").stat().st_mode & 0o077 == 0
        follow(heading, 1)
        assert self.keys()[index] == key
        self.token_gets(0)
        self.application_works()

    def upgrade(self, command: str) -> None:
        """Checks that `command` replaces the binary, and keeps the members and data."""
        keys = self.keys()
        checksum = (
            self.template.format(self.nodes[0]) + " cksum /usr/local/bin/starling"
        )
        old = shell(checksum)
        shell(f"{self.cli(0)} inc visits /count --confirm 2 --timeout 30s")
        shell(command)
        assert shell(checksum) != old
        assert self.keys() == keys
        for cli in map(self.cli, range(3)):
            prints(f"{cli} get visits /count --raw", "1")
            assert (
                attempt(f"{cli} ls --node http://127.0.0.1:4711").returncode == DENIED
            )


SERVICES = Fleet(["node-1", "node-2", "node-3"], "docker compose exec -T {}")
PODS = Fleet(["starling-0", "starling-1", "starling-2"], "kubectl exec -i {} --")


def enter_copy(directory: Path) -> None:
    ignore = shutil.ignore_patterns("secrets")
    os.chdir(shutil.copytree(ROOT / "deploy/container", directory, ignore=ignore))


def check_compose() -> None:
    follow("Create the secrets")
    follow("Start the services")
    follow("Connect a service")
    # This command needs a temporary file.
    shell(f"{SERVICES.cli(0)} export --format csv")
    for index, node in enumerate(SERVICES.nodes):
        shell(f"docker compose rm --stop --force {node}")
        SERVICES.application_works(index - 1)
        shell("docker compose up --wait")
    follow("Remove a service")
    shell("docker compose up --wait")
    # The second new node shows that the revocation left the secret open.
    for _ in range(2):
        SERVICES.replace_volume("Replace a service's volume")
    SERVICES.restore("Back up and restore a service", 1)
    shell("docker compose rm --stop --force app")
    shell("starling token revoke app --file secrets/tokens/tokens.json")
    SERVICES.token_gets(DENIED)
    follow("Remove the services and their volumes")


def check_compose_upgrade() -> None:
    shell("""../old/bin/starling space init prod --out secrets
        chmod 644 secrets/bootstrap
        mkdir -m 755 secrets/tokens
        cp ../old/compose.yaml old.yaml
        COMPOSE_FILE=old.yaml docker compose up --wait""")
    SERVICES.upgrade("docker compose up --wait")
    shell(DOWN)


def check_chart() -> None:
    shell(f"helm lint --strict {PLAIN_CHART}")
    # Versions of Helm differ in their blank lines.
    shell(f"helm template starling {PLAIN_CHART} | diff -uB kubernetes.yaml - >&2")
    check_chart_names()
    check_chart_images()
    check_chart_pod_values()
    check_chart_env()
    check_chart_refusals()
    check_chart_as_dependency()


def render(arguments: str) -> list[Any]:
    return list(yaml.safe_load_all(shell(f"helm template {arguments}")))


def refusal(arguments: str) -> str:
    done = attempt(f"helm template {arguments}")
    assert done.returncode, arguments
    return done.stderr


def render_with(values: object) -> dict[str, Any]:
    """Returns the chart's objects by kind. The application's Service stands for both."""
    Path("values.json").write_text(json.dumps(values))
    objects = render(f"starling {PLAIN_CHART} -f values.json")
    return {x["kind"]: x["spec"] for x in objects}


def pod_with(values: object) -> Any:
    return render_with(values)["StatefulSet"]["template"]["spec"]


def check_chart_names() -> None:
    # YAML reads an unquoted `no` as false.
    for name in ["west-1", "no", "x" * 52]:
        objects = render(f"{name} {PLAIN_CHART}")
        assert {x["metadata"]["name"] for x in objects} == {name, f"{name}-peers"}
        labels = re.findall(r'"app.kubernetes.io/name": (.*?)}', json.dumps(objects))
        assert set(labels) == {f'"{name}"'}
        assert render(f"other {PLAIN_CHART} --set fullnameOverride={name}") == objects
    assert "52 characters" in refusal(f"{'x' * 53} {PLAIN_CHART}")
    overrides = [f"west --set fullnameOverride={x}" for x in ["West", "a_b", "a-"]]
    for arguments in ["a.b", "2024", *overrides]:
        assert "refuses the name" in refusal(f"{arguments} {PLAIN_CHART}")


def check_chart_images() -> None:
    for values, image in [
        ("image=example.org/s:1", "example.org/s:1"),
        ("image.tag=20240101", "starling:20240101"),
        ("image.repository=example.org/s,image.tag=1.10", "example.org/s:1.10"),
    ]:
        assert f'image: "{image}"' in shell(f"helm template {PLAIN_CHART},{values}")
    unquoted = attempt(f"echo 'image: {{tag: 1.10}}' | helm template {PLAIN_CHART} -f -")
    assert "put it in quotes" in unquoted.stderr


def check_chart_pod_values() -> None:
    expected = render_with({})
    budget = expected["PodDisruptionBudget"]
    assert budget["unhealthyPodEvictionPolicy"] == "AlwaysAllow"
    term = {"matchExpressions": [{"key": "edge", "operator": "Exists"}]}
    preference = [{"weight": 1, "preference": term}]
    spec = {
        "imagePullSecrets": [{"name": "registry"}],
        "nodeSelector": {"disk": "ssd"},
        "tolerations": [{"key": "edge", "operator": "Exists"}],
        "affinity": {
            "nodeAffinity": {
                "preferredDuringSchedulingIgnoredDuringExecution": preference
            }
        },
    }
    openshift = yaml.safe_load(blocks("OpenShift")[0])
    annotations = {"prometheus.io/port": "4712"}
    labels = {"team": "shop", "app.kubernetes.io/name": "other"}
    pod = expected["StatefulSet"]["template"]
    pod["spec"] |= spec | {"securityContext": openshift["podSecurityContext"]}
    pod["metadata"]["annotations"] = annotations
    pod["metadata"]["labels"]["team"] = "shop"
    values = spec | openshift | {"podAnnotations": annotations, "podLabels": labels}
    # Everything else, such as the selectors, must be as before.
    assert render_with(values) == expected
    assert render_with(dict.fromkeys([*values, "env"])) == render_with({})


def check_chart_env() -> None:
    def variables(values: object) -> list[Any]:
        return list(pod_with(values)["containers"][0]["env"])

    ipv6 = yaml.safe_load(blocks("IPv6-only clusters")[0])["env"]
    kept = [x for x in variables({}) if x["name"] != "STARLING_HTTP"]
    assert variables({"env": ipv6}) == kept + ipv6
    values = {"seeds": ["west"], "secrets": {"tls": "api"}}
    source = {"configMapKeyRef": {"name": "settings", "key": "value"}}
    env = [{"name": x["name"], "valueFrom": source} for x in variables(values)]
    assert variables({**values, "env": env}) == env


def check_chart_refusals() -> None:
    for values in ["replicas=3", "allowPlainHttp=false", "secrets.tls=null"]:
        assert "allowPlainHttp=true" in refusal(f"chart --set {values}")
    assert "allowPlainHttp" in refusal("chart --set-string allowPlainHttp=false")
    for key in ["replicaCount", "image.digest", "secrets.tsl", "storage.class"]:
        assert key.split(".")[-1] in refusal(f"{PLAIN_CHART},{key}=a")
    assert "env" in refusal(f"{PLAIN_CHART},env.A=b")
    for chart in ["chart", PLAIN_CHART]:
        encrypted = shell(f"helm template {chart} --set secrets.tls=api")
        assert "STARLING_TLS_CERT" in encrypted and "BEHIND_PROXY" not in encrypted


def check_chart_as_dependency() -> None:
    shell("helm create shop; cp -r chart shop/charts/starling")
    Path("shop.yaml").write_text(blocks("The chart as a dependency")[0])
    objects = render("shop shop -f shop.yaml --set global.team=a,starling.enabled=true")
    alone = render("shop-starling chart --set secrets.tls=starling-tls")
    assert all(x in objects for x in alone)
    # Helm would merge a default context from the chart's values into the parent's.
    openshift = yaml.safe_load(blocks("OpenShift")[0])
    Path("shop/values.yaml").write_text(
        Path("shop/values.yaml").read_text() + yaml.safe_dump({"starling": openshift})
    )
    [fleet] = (x for x in render("shop shop -f shop.yaml") if x["kind"] == "StatefulSet")
    context = fleet["spec"]["template"]["spec"]["securityContext"]
    assert context == openshift["podSecurityContext"]


def check_kubernetes() -> None:
    with cluster():
        follow("Create the secrets")
        follow("Start the pods")
        prints("kubectl get pdb starling -o jsonpath={.status.disruptionsAllowed}", "1")
        follow("Connect a pod")
        PODS.token_gets(0)
        follow("Connect a pod", 1)
        shell(f"{PODS.cli(0)} export --format csv")
        for line in Container("starling-0").log.read_text().splitlines():
            json.loads(line)
        # A change of the seeds restarts every pod.
        follow("Scale down")
        PODS.application_works()
        shell(f"{APPLY} -f kubernetes.yaml; {ROLLOUT}")
        PODS.replace_volume("Replace a pod's volume")
        run_sidecar()
        # Only the backup will have the data. The pods keep these volumes until they stop.
        shell("kubectl delete pvc data-starling-1 data-starling-2 --wait=false")
        PODS.restore("Back up and restore a pod", 0)
        shell("kubectl scale deployment/starling-app --replicas=0")
        renew_certificate()
        # This cluster has no garbage collector to delete a StatefulSet's pods.
        shell("kubectl scale statefulset/starling --replicas=0")
        follow("Remove the pods and their volumes")
        assert not shell("kubectl get statefulset,pvc -o name")


def run_sidecar() -> None:
    follow("A node as a sidecar")
    spec = yaml.safe_load(blocks("A node as a sidecar")[1])
    [node] = spec["initContainers"]
    shared = {key: node[key] for key in ["image", "securityContext"]}
    spec["containers"] = [{"name": "app", **shared}]
    pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web"}, "spec": spec}
    Path("web.json").write_text(json.dumps(pod))
    shell(f"""{APPLY} -f web.json
        kubectl wait --for=condition=Ready pod/web --timeout 90s
        kubectl exec web -- starling get app/seen --node http://127.0.0.1:4711
        kubectl delete pod web""")
    until("the sidecar is gone", lambda: not Container("web").exists())
    prints(f"{PODS.cli(0)} status --check", "ok")


def renew_certificate() -> None:
    def is_served() -> bool:
        addresses = [(Container(pod).address, 4711) for pod in PODS.nodes]
        served = set(map(ssl.get_server_certificate, addresses))
        return served == {Path("secrets/api.crt").read_text()}

    issue = "cd secrets; " + blocks("Certificates", "remote-api.md")[0]
    attempt(issue).check_returncode()
    follow("Encrypt the API")
    assert is_served()
    attempt(issue).check_returncode()
    shell("""kubectl create secret tls starling-tls --dry-run=client -o yaml \
        --cert secrets/api.crt --key secrets/api.key | kubectl replace -f -""")
    until("the renewed certificate is served", is_served)


def check_kubernetes_upgrade() -> None:
    with cluster():
        shell(f"""../old/bin/starling space init prod --out secrets
            kubectl create secret generic starling-bootstrap --from-file=secrets/bootstrap
            {APPLY} -f ../old/kubernetes.yaml
            {ROLLOUT}""")
        PODS.upgrade(f"{APPLY} -f kubernetes.yaml; {ROLLOUT}")
        install_second_release()
        shell("kubectl scale statefulset/starling --replicas=4")
        assert ".spec.replicas" in attempt(f"{APPLY} -f kubernetes.yaml").stderr
        assert stateful_set("starling")["replicas"] == 4


def install_second_release() -> None:
    """Installs the chart with other values, and the first fleet as its seed."""
    shell("""helm install west chart --set replicas=1,resources.limits.memory=1Gi \
            --set storage.size=1Gi,storage.className=fast,allowPlainHttp=true \
            --set 'seeds={starling-0.starling-peers}'""")
    prints("kubectl exec west-0 -- starling get visits /count --raw", "1")
    spec = stateful_set("west")
    claim = spec["volumeClaimTemplates"][0]["spec"]
    assert claim["storageClassName"] == "fast"
    assert claim["resources"]["requests"] == {"storage": "1Gi"}
    [container] = spec["template"]["spec"]["containers"]
    assert container["resources"]["limits"] == {"memory": "1Gi"}


def stateful_set(name: str) -> Any:
    return json.loads(shell(f"kubectl get statefulset {name} -o json"))["spec"]


if __name__ == "__main__":
    os.environ["COMPOSE_PROJECT_NAME"] = f"starling-check-{secrets.token_hex(4)}"
    with tempfile.TemporaryDirectory() as scratch:
        enter_copy(Path(scratch) / "container")
        check_chart()
        try:
            check_compose()
        finally:
            print(shell(f"docker compose --profile app logs; {DOWN}"))
