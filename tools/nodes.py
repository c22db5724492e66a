"""Runs Starling nodes as child processes, for the benchmarks and the release check."""

import http.client
import json
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from dataclasses import dataclass, field
from pathlib import Path
from typing import IO, Any

# A wrapper whose node needs no token on `--http`. It sets the variable, because 0.8.0 would refuse the flag.
WITHOUT_TOKEN = ("env", "STARLING_HTTP_WITHOUT_TOKEN=true")
ANY_LOOPBACK_PORT = "/ip4/127.0.0.1/tcp/0"


def free_loopback_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as probe:
        return int(probe.getsockname()[1])


def free_loopback_address() -> str:
    """Returns an address for a node that must keep its port across restarts."""
    return f"/ip4/127.0.0.1/tcp/{free_loopback_port()}"


def until(what: str, condition: Callable[[], bool], timeout: float | None) -> None:
    """Polls the condition. Raises TimeoutError after `timeout` seconds, if that is set."""
    began = time.monotonic()
    while not condition():
        if timeout is not None and time.monotonic() - began > timeout:
            raise TimeoutError(what)
        time.sleep(0.02)


def cpu_seconds(pids: Sequence[int]) -> float:
    # The ID of a process's CPU clock on Linux, as from clock_getcpuclockid(3).
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


def cpu_seconds_once_idle(pids: Sequence[int]) -> float:
    """Waits for the work that follows a load: background validation starts only after five quiet seconds."""
    after = cpu_seconds(pids)
    for _ in range(100):
        time.sleep(7)
        before, after = after, cpu_seconds(pids)
        # An idle etcd member uses over 1 % of a slow core.
        if after - before < 0.03 * 7 * len(pids):
            return before
    raise TimeoutError("the processes did not become idle")


@dataclass(eq=False)
class Node:
    """A data directory, the process that serves it, and CLI and HTTP access to it. It never uses mDNS."""

    binary: str
    directory: Path
    # Further flags for `starling up`.
    flags: Sequence[str]
    # A command that runs the binary, such as `ip netns exec NAME`.
    wrapper: Sequence[str] = ()
    # Seconds allowed for a start, a stop, a command or a request. None means no limit.
    timeout: float | None = None
    _process: subprocess.Popen[bytes] | None = field(default=None, init=False)

    @property
    def name(self) -> str:
        return self.directory.name

    @property
    def pid(self) -> int:
        assert self._process, "the node was never started"
        return self._process.pid

    def command(self, *args: str, binary: str | None = None) -> list[str]:
        return [*self.wrapper, binary or self.binary, "--data-dir", str(self.directory), *args]

    def start(
        self,
        *,
        binary: str | None = None,
        log: IO[bytes] | int | None = subprocess.DEVNULL,
        new_session: bool = False,
    ) -> None:
        """Starts the node and waits until it serves. With `log=None` it logs to this process's stderr."""
        up = self.command("up", "--no-mdns", *self.flags, binary=binary)
        stdout = subprocess.DEVNULL if log is None else log
        process = self._process = subprocess.Popen(up, stdout=stdout, stderr=log, start_new_session=new_session)

        def serves() -> bool:
            if process.poll() is not None:
                raise RuntimeError(f"{self.name} exited with {process.returncode} while starting")
            try:
                return self.request("GET", "/v1/spaces")[0] == 200
            except (FileNotFoundError, ConnectionError):
                return False

        until(f"{self.name} starts", serves, self.timeout)

    def start_in(self, stack: ExitStack) -> "Node":
        """Starts the node, and kills it when the stack closes."""
        stack.callback(self.stop)
        self.start()
        return self

    def send(self, how: signal.Signals) -> None:
        assert self._process, "the node was never started"
        self._process.send_signal(how)

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        if self._process:
            self._process.send_signal(how)
            self._process.wait(self.timeout)

    def attempt(self, *args: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        """Runs a command that may fail."""
        return subprocess.run(
            self.command(*args), input=stdin, capture_output=True, text=True, timeout=self.timeout, check=False
        )

    def run(self, *args: str, stdin: str = "") -> str:
        """Runs a command that must succeed, and returns its output."""
        done = self.attempt(*args, stdin=stdin)
        if done.returncode:
            raise RuntimeError(f"{self.name} {args}: {done.stdout}{done.stderr}")
        return done.stdout.strip()

    def query(self, *args: str) -> Any:
        """Runs a command that must succeed, and returns its JSON output."""
        return json.loads(self.run("--output=json", *args))

    def connect(self) -> http.client.HTTPConnection:
        """Opens a connection to the API socket."""
        with ExitStack() as on_failure:
            stream = on_failure.enter_context(socket.socket(socket.AF_UNIX))
            stream.settimeout(self.timeout)
            stream.connect(str(self.directory / "api.sock"))
            on_failure.pop_all()
        connection = http.client.HTTPConnection("localhost")
        connection.sock = stream
        return connection

    def request(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        """Sends JSON on a new connection, and returns the status and the decoded response."""
        with closing(self.connect()) as connection:
            text = None if body is None else json.dumps(body)
            connection.request(method, path, text, {"content-type": "application/json"})
            response = connection.getresponse()
            return response.status, json.load(response)

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Sends a request that must succeed, and returns the decoded response."""
        status, answer = self.request(method, path, body)
        if status >= 300:
            raise RuntimeError(f"{self.name} {method} {path}: {answer}")
        return answer

    def proc(self, file: str) -> str:
        """Reads a file of the process under /proc."""
        return Path(f"/proc/{self.pid}/{file}").read_text()

    def peak_memory_kib(self) -> int:
        return int(self.proc("status").split("VmHWM:")[1].split()[0])

    def cpu_seconds(self) -> float:
        return cpu_seconds([self.pid])
