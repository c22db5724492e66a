# shellcheck shell=bash
# An ordinary node stands in for the page's program. examples.rs runs the CLI against an embedded one.
fleet shop till-1
starling put flags/web '{"dark": false}'
ln -s "$STARLING_DATA_DIR" data
