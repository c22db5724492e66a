"""Writes, patches and lists with the client that openapi-python-client generates."""

import sys
from importlib import import_module
from typing import Any

# The package exists only while the check runs, so a type checker cannot import it.
client = import_module("generated").Client(base_url=sys.argv[1])
models = import_module("generated.models")


def call(operation: str, *path: str, **arguments: Any) -> Any:
    module = import_module(f"generated.api.default.{operation}")
    response = module.sync_detailed("shop", *path, client=client, **arguments)
    assert response.status_code < 300, response.content
    return response.parsed


call("put_document", "py/web", body=models.PutDocumentBody.from_dict({"port": 80}))
call("patch_document", "py/web", body=models.PatchDocumentJsonBody.from_dict({"tls": True, "port": 81}))
call("put_document", "py/live", body=models.PutDocumentBody.from_dict({"port": 81}), ttl="1h")
page = call("list_documents", prefix="py/", where="@.port == 81", values=True, entries=True)
found = {item.name: item.value for item in page.items}
assert found == {"py/live": {"port": 81}, "py/web": {"port": 81, "tls": True}}, found
