# shellcheck shell=bash
# The page starts its own nodes in the working directory. The shell resets STARLING_DATA_DIR for each command, hence the link.
# needs: curl openssl python3 sqlite3
mkdir -m 700 hub
ln -s "$HOME/hub" "$ROOT/hosts/hub"
default_host hub
cp "$REPOSITORY/examples/shell/collect.sh" .
#: before space create
await 'starling peers'
#: settles starling members
#: settles members --has
#: settles --timeout 5s
#: settles members --has
#: before watch records/
await "((\$(starling ls records/ | wc -l) == 2))"
#: before site_down north-2
[[ -z $(starling ls records/) ]]
#: before curl
await 'starling members --state left | grep north-2'
