# shellcheck shell=bash
# One node, and a `sync` in the background in place of the second terminal.
# needs: python3
fleet prod east-1
block 'cat eu.py' | sed -n '/^import/,/print/p' >eu.py

#: before set config/search
starling sync config/ --to config.db --sqlite --index /region >"$ROOT/sync.log" 2>&1 &
echo $! >"$ROOT/sync.pid"

#: before python3 eu.py
await 'python3 eu.py | grep search'

#: before sync flags/
stop sync
