#!/bin/sh
# Moves one record into a SQLite database. It is safe to kill, and to run on several nodes. Needs python3.
#
#     starling --space 'site-*' watch records/ --initial --exec './collect.sh records.db'
set -eu
database=${1:?usage: collect.sh DATABASE}

# Deletions and expiring entries, which have no heads, are not records.
if [ -n "${STARLING_DELETED:-}" ] || [ -z "$STARLING_HEADS" ]; then
    exit 0
fi

# The event on standard input omits a value of over 4 MiB, so read the version that it names.
value=$(starling get --output json --at "$STARLING_HEADS" -- "$STARLING_DOCUMENT")

# Names and values are passed as data, never as part of a command or of SQL.
printf '%s' "$value" | python3 -I -c '
import json, os, sqlite3, sys

value = json.dumps(json.load(sys.stdin.buffer), sort_keys=True)
row = (os.environ["STARLING_SPACE"], os.environ["STARLING_DOCUMENT"], value)
with sqlite3.connect(sys.argv[1], timeout=30) as database:
    # A row must survive a power cut, because its record is deleted next.
    database.execute("pragma synchronous = extra")
    database.execute(
        "create table if not exists records"
        " (space text not null, name text not null, value text not null, unique (space, name, value))"
    )
    database.execute("insert into records values (?, ?, ?) on conflict do nothing", row)
' "$database"

# Exit code 5 means that another collector has deleted the record, or that it was edited and has another event.
starling rm --if-exists --if-heads "$STARLING_HEADS" -- "$STARLING_DOCUMENT" || [ $? -eq 5 ]
