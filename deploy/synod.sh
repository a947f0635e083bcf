#!/bin/sh
# Runs synod with the Node of its release folder. Links are resolved first, so an upgrade does not affect a running process.
self=$(readlink -f "$0")
release=${self%/bin/synod}
exec "$release/node/node" --inspect-port=192.0.2.1:0 "$release/lib/dist/cli/main.js" "$@"
