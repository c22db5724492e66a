"""Makes the calls in a file with the client that openapi-python-client generates. Usage: client.py URL FILE"""

import json
import sys
from importlib import import_module
from pathlib import Path
from typing import Any, get_args, get_type_hints

# The package exists only while the check runs, so a type checker cannot import it.
client = import_module("generated").Client(base_url=sys.argv[1], raise_on_unexpected_status=True)


def model(annotation: Any, body: dict[str, Any]) -> Any:
    """Builds the first of the annotated models that accepts the body."""
    for candidate in get_args(annotation) or [annotation]:
        try:
            return candidate.from_dict(body)
        except (KeyError, ValueError):
            continue
    raise ValueError(f"{annotation} does not accept {body}")


def check(call: dict[str, Any]) -> None:
    function = import_module(f"generated.api.default.{call['id']}").sync_detailed
    arguments = {"from_" if name == "from" else name: value for name, value in call.get("query", {}).items()}
    if "body" in call:
        arguments["body"] = model(get_type_hints(function)["body"], call["body"])
    response = function(*call["path"].values(), client=client, **arguments)
    if "code" in call:
        assert response.parsed.code == call["code"], response.content
        return
    assert response.status_code < 300, response.content
    assert response.parsed is not None or response.status_code == 204, "the client drops the body"
    assert response.parsed == call.get("returns", response.parsed), response.parsed


for planned in json.loads(Path(sys.argv[2]).read_text()):
    print(planned["id"], flush=True)
    check(planned)
