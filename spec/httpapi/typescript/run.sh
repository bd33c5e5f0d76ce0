#!/bin/bash
# Generates a TypeScript client from /openapi.json, checks its types, and runs client.ts against a new node.
#
#     spec/httpapi/typescript/run.sh KVSERVER DIRECTORY
#
# DIRECTORY gets the packages from npm, and all generated files.
set -euo pipefail
kvserver=$(realpath "$1")
mkdir -p "$2"
cp "$(dirname "$0")"/{package.json,client.ts} "$2"
cd "$2"
npm install --silent --no-audit --no-fund --ignore-scripts

coproc NODE { exec "$kvserver" --memory --listen 127.0.0.1:0 2>node.log; }
trap 'kill $NODE_PID' EXIT
url=$(grep -m 1 -o 'http://[0-9.:]*' <&"${NODE[0]}")

node_modules/.bin/openapi-typescript "$url/openapi.json" --output schema.d.ts
# The generator allows further headers in every response. No other type may be unknown.
if grep -w unknown schema.d.ts | grep -v -e '\[name: string\]: unknown;' -e '^ */\?\*'; then exit 1; fi
node_modules/.bin/tsc --strict --target es2022 --module nodenext client.ts
node client.js "$url"
