"""Hosts a private lab in a child process, which does not outlive this one."""

import json
import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager

from .errors import StarlingError

# The lab's standard input is a pipe, which the system closes however this process ends.
UP = ["lab", "up", "--foreground", "--until-stdin-closes", "--output=json"]
# Time for a lab to stop before it is killed.
STOP_MAX_S = 30


@contextmanager
def hosted(program: str | os.PathLike[str], scenario: str | os.PathLike[str] | None) -> Iterator[str]:
    """Yields the lab's URL once its nodes are ready."""
    with ExitStack() as stack:
        # A pipe that nobody reads could fill and block the lab.
        errors = stack.enter_context(tempfile.TemporaryFile())
        # The directory only holds a lock file. Removing it after the start leaves nothing behind in a crash.
        with tempfile.TemporaryDirectory(prefix="starling-lab-") as directory:
            command = [program, *UP, "--dir", directory, *([] if scenario is None else ["--", scenario])]
            try:
                process = subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors)
            except OSError as error:
                message = f"cannot run {program}: {error.strerror}; pass the path of `starling` as `program`"
                raise StarlingError(message) from error
            stack.enter_context(process)
            stack.callback(_stop, process)
            assert process.stdout
            line = process.stdout.readline()
        if not line:
            code = process.wait()
            errors.seek(0)
            reason = _reason(errors.read().decode(errors="replace")) or f"exit code {code}"
            raise StarlingError(f"cannot start the lab: {reason}")
        yield json.loads(line)["url"]


def _stop(process: subprocess.Popen[bytes]) -> None:
    # Closing the pipe is not enough while a forked child holds it too.
    process.terminate()
    try:
        process.wait(STOP_MAX_S)
    except subprocess.TimeoutExpired:
        process.kill()


def _reason(printed: str) -> str:
    try:
        error = json.loads(printed)["error"]
    except (ValueError, KeyError):
        return printed.strip()
    return "; ".join(filter(None, [error["what"], *error.get("why", []), error.get("next")]))
