#!/bin/sh
# Runs a new PostgreSQL until the standard input ends. Prints the directory of its socket.
set -eu
peers=$(cd "$(dirname "$0")/../../../../tools/peers" && pwd)
PATH=$peers/postgresql/bin:$PATH
directory=$(mktemp -d)
cd "$directory"

unprivileged() {
  if [ "$(id -u)" != 0 ]; then "$@"; return; fi
  # PostgreSQL does not run as root. It must still reach its programs below root's home.
  setpriv --reuid=65534 --regid=65534 --clear-groups --securebits=+no_setuid_fixup \
    --inh-caps=+dac_read_search --ambient-caps=+dac_read_search "$@"
}

trap 'unprivileged pg_ctl -D data -m immediate stop >/dev/null; rm -rf "$directory"' EXIT
if [ "$(id -u)" = 0 ]; then chown 65534 .; fi
unprivileged initdb -D data --username=test --auth=trust --no-sync --no-locale >/dev/null
unprivileged pg_ctl -D data -l log -o "-h '' -k $directory -c fsync=off" start >/dev/null
echo "$directory"
read -r _ || true
