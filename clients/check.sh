#!/usr/bin/env bash
# Builds the Python wheel and the npm tarball, installs them in a scratch directory, and tests them against real nodes.
#
#     npm ci && clients/check.sh target/debug/starling
#
# A second argument, `python` or `javascript`, tests only that client. Needs python3 with venv, npm and openssl.
set -euo pipefail
TEST_BINARY=$(realpath "${1:?usage: clients/check.sh BINARY [python|javascript]}")
cd "$(dirname "$0")/.."
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
export TEST_BINARY TEST_CERTIFICATE=$scratch/api.crt TEST_KEY=$scratch/api.key PIP_DISABLE_PIP_VERSION_CHECK=1

check_python() {
    python3 -m venv "$scratch/venv"
    "$scratch/venv/bin/pip" --quiet wheel --wheel-dir "$scratch" clients/python
    "$scratch/venv/bin/pip" --quiet install --no-index "$scratch"/starling_client-*.whl
    PYTHONPATH=tools "$scratch/venv/bin/python" -B -m unittest discover --start-directory clients/python/tests
    "$scratch/venv/bin/pip" --quiet install pytest==9.2.0
    "$TEST_BINARY" lab run examples/python/partition.toml --strict -- \
        "$scratch/venv/bin/python" -B -m pytest -p no:cacheprovider examples/python/test_partition.py
}

check_javascript() {
    npm pack --loglevel=error --workspace clients/javascript --pack-destination "$scratch"
    # Node.js finds a package from the importing file, so the tests run from copies beside the installed one.
    cp --parents clients/javascript/test/* examples/javascript/* tools/release/web/nodes.mjs "$scratch"
    npm install --loglevel=error --no-audit --no-fund --prefix "$scratch" "$scratch"/starling-client-*.tgz
    npm exec --no --workspace clients/javascript -- tsc --ignoreConfig --noEmit --strict --target es2022 --module nodenext --skipLibCheck \
        "$scratch/clients/javascript/test/types.mts"
    for name in client connecting retries queues writes transactions confirmations follower watch lab; do
        node "$scratch/clients/javascript/test/$name.mjs" "$TEST_BINARY"
    done
}

openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 1 -subj /CN=starling \
    -addext subjectAltName=DNS:localhost,IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE \
    -keyout "$TEST_KEY" -out "$TEST_CERTIFICATE"
if [[ ${2:-} ]]; then
    "check_$2"
    exit
fi
# The tests mostly wait for nodes, so the languages run side by side.
check_python >"$scratch/python.log" 2>&1 &
python=$!
check_javascript &
javascript=$!
failed=0
wait "$javascript" || failed=1
wait "$python" || failed=1
cat "$scratch/python.log"
exit "$failed"
