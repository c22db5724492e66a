"""Moves the records of every matching space into a SQLite database. It is safe to kill, and to run on several nodes.

python3 collect.py unix:/var/lib/starling/api.sock 'site-*' records.db
"""

import json
import sqlite3
import sys

from starling_client import Refused, Space

node, spaces, path = sys.argv[1:]
database = sqlite3.connect(path, timeout=60)
# A row must survive a power cut, because its record is deleted next.
database.execute("pragma synchronous = extra")
database.execute(
    "create table if not exists records"
    " (space text not null, name text not null, value text not null, unique (space, name, value))"
)

# Whatever is still in a space is uncollected, so there is no position to save.
with Space(node, spaces).watch("records/", initial=True) as events:
    for event in events:
        if event.kind != "changed":
            continue
        row = (event.space, event.name, json.dumps(event.value, sort_keys=True))
        with database:
            database.execute("insert into records values (?, ?, ?) on conflict do nothing", row)
        try:
            Space(node, event.space).delete(event.name, if_heads=event.heads)
        except Refused as error:
            # Another collector has deleted the record, or it was edited and has another event.
            if error.code not in ("precondition-failed", "unknown-document"):
                raise
