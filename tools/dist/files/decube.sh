#!/bin/sh
# The command of a release. With links resolved, a process keeps its release during an upgrade.
command=$(PATH=/usr/bin:/bin:$PATH readlink -f -- "$0") || exit
release=${command%/bin/*}
. "$release/lib/environment.sh"
exec "$release/python/bin/python3.15" -I "$release/python/bin/decube" "$@"
