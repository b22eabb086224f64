"""Ends the processes of an `exec` with `hangup=true` when its client leaves, as sshd does.

A runtime leaves them running, with their locks, and the CRI cannot signal them. So the command runs
below a shell with a unique name, which leads the session of the terminal. A second `exec` finds
that shell and sends SIGHUP to its session. Programs under `nohup`, `setsid` or tmux continue.

That makes orphans, which a container's first process adopts. PostgreSQL takes one that a signal has
killed for a crashed backend, and drops all its connections. In its containers, children therefore
end before their parents. Waiting shells get SIGINT, so that they do not start their next command.
"""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Final

import structlog

from decube.kit.errors import DecubeError
from decube.kit.tasks import delay_cancellation

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Sequence

    type RunInContainer = Callable[[Sequence[str], float], Awaitable[tuple[int, bytes]]]

_LEAD: Final = 'trap : INT QUIT; "$@"; exit $?'
# `read` drops the NULs between the arguments. It ends before this script's own arguments.
_HANG_UP: Final = r"""
name=$1 leader=
inspect() {
  read -r stat < "$1/stat" || return
  pid=${stat%% *} program=${stat#*\(}
  set -- ${stat##*) }
  parent=$2 session=$4 ignores_hangup=$((${31} % 2))
}
for process in /proc/[0-9]*; do
  line=
  read -r line < "$process/cmdline"
  case $line in *"$name"*) inspect "$process" && [ "$session" = "$pid" ] && leader=$pid ;; esac
done
[ "$leader" ] || exit 1

list_session() {
  members= parents= shells=
  for process in /proc/[0-9]*; do
    inspect "$process" && [ "$session$ignores_hangup" = "${leader}0" ] || continue
    members="$members $pid" parents="$parents $parent"
    case $program in sh\)* | ash\)* | bash\)* | dash\)*) shells="$shells $pid" ;; esac
  done
}
end_childless() {
  list_session
  [ "$members" ] || exit 0
  for pid in $shells; do kill -s INT "$pid"; done
  for pid in $members; do
    case "$parents " in *" $pid "*) ;; *) kill -s "$1" "$pid"; kill -s CONT "$pid" ;; esac
  done
  sleep 0.2
}

read -r first < /proc/1/comm
case $first in
postgres | postmaster)
  for _ in 1 2 3 4 5 6 7 8; do end_childless INT; end_childless HUP; done
  for _ in 1 2 3 4 5 6 7 8; do end_childless KILL; done ;;
*)
  list_session
  kill -s HUP $members
  kill -s KILL "$leader" ;;
esac
exit 0
"""
_NAME_PREFIX: Final = "decube-terminal-"
_DELAYS_S: Final = (0.0, 1.0, 5.0)
"""A client can leave before the runtime has started the command, or while a backup pauses it."""
_SCRIPT_S_MAX: Final = 30.0
_SHUTDOWN_DELAY_S_MAX: Final = 3.0
_log = structlog.get_logger("decube.agent")


@asynccontextmanager
async def hang_up_afterwards(
    command: Sequence[str], stream_id: str, run: RunInContainer
) -> AsyncIterator[list[str]]:
    """Yield the command to run on a terminal, and end its session after the block."""
    try:
        yield ["/bin/sh", "-c", _LEAD, _NAME_PREFIX + stream_id, *command]
    finally:
        await delay_cancellation(_hang_up(stream_id, run), _SHUTDOWN_DELAY_S_MAX)


async def _hang_up(stream_id: str, run: RunInContainer) -> None:
    script = ["/bin/sh", "-c", _HANG_UP, "decube-hangup", _NAME_PREFIX + stream_id]
    for delay_s in _DELAYS_S:
        await asyncio.sleep(delay_s)
        try:
            code, _ = await run(script, _SCRIPT_S_MAX)
        except DecubeError as error:  # Usually, the container has ended.
            _log.debug("cannot hang up a terminal", error=error.message)
        else:
            if not code:
                return
