# shellcheck shell=bash
# Two nodes, of which one restarts. tools/release/upgrade.py runs the procedures with the last release.
fleet prod east-1 west-1

#: settles members
#: before starling wait
systemctl restart starling
#: settles status --check
#: before config check
echo 'log_levle = "debug"' >"$STARLING_DATA_DIR/starling.toml"
