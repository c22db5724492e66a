# shellcheck shell=bash
# Two nodes, and the page's Python programs with the client from this checkout.
# needs: curl python3
fleet app east-1 west-1
export PYTHONPATH=$REPOSITORY/clients/python/src PYTHONDONTWRITEBYTECODE=1
for program in edit.py follow.py changes.py sell.py; do
    block "# $program" | sed "s|/var/lib/starling|$STARLING_DATA_DIR|" >"$program"
done

#: before watch?
# A command that runs until it is interrupted has a shell of its own.
export -f api

#: before python3 follow.py
# A node that has just started holds followers back until expiring entries can have arrived, and the client logs that.
# `sync --once` returns when that wait has ended.
starling sync flags/ --to "$ROOT/flags" --once
