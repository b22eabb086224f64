"""`decube kv compact` and `decube kv alarm`: free space in a full store.

At its quota, a store raises the alarm NOSPACE. It then rejects writes that need space until the
alarm is disarmed. The stores that DeCube runs do both by themselves; an external etcd does not.
"""

import asyncio
from contextlib import nullcontext, suppress
from typing import TYPE_CHECKING, Annotated

from cyclopts import App, Parameter

from decube.cli.arguments import COUNT
from decube.cli.kv.login import run_with_login_or_port
from decube.cli.kv.output import KvOutput
from decube.cli.kv.target import EtcdTarget, revision_hints, run_with_store
from decube.cli.terminal.output import print_line, print_object
from decube.client.routes import ALARMS, COMPACT
from decube.kit.errors import Compacted
from decube.store.types import Alarm, Revision

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from decube.store.remote import RemoteStore

alarm_app = App(name="alarm", help="List and disarm the alarms of the store.", version_flags=[])


def compact(
    revision: Annotated[
        int | None,
        COUNT,
        Parameter(help="The oldest revision to keep; by default the last."),
    ] = None,
    /,
    *,
    physical: Annotated[bool, Parameter(negative=(), help="Wait until the space is free.")] = False,
    target: EtcdTarget = EtcdTarget(),
    output: KvOutput = "simple",
) -> None:
    """Remove the history before a revision. The present keys and values stay.

    Reads and watches of an older revision then fail with exit code 6.

    For example:

        decube kv compact 1000
        decube kv compact --physical
    """

    async def run(store: RemoteStore) -> Revision:
        oldest = (await store.status()).revision if revision is None else Revision(revision)
        # A full store may have compacted itself a moment ago.
        with suppress(Compacted) if revision is None else nullcontext():
            await store.compact(oldest, physical=physical)
        return oldest

    with revision_hints(compacted="nothing to do: the history before it is already removed"):
        body = {"revision": revision, "physical": physical}
        compacted = run_with_login_or_port(
            target,
            lambda client: client.call("POST", COMPACT, body=body)["compact_revision"],
            lambda: asyncio.run(run_with_store(target, run)),
        )
    if output == "simple":
        print_line(f"compacted revision {compacted}")
    else:
        print_object({"compact_revision": compacted}, output)


@alarm_app.command(name="list")
def list_alarms(*, target: EtcdTarget = EtcdTarget(), output: KvOutput = "simple") -> None:
    """List the active alarms. NOSPACE means that the store is full.

    For example:

        decube kv alarm list
    """
    _print_alarms(_request_alarms(target, "GET", lambda store: store.alarms()), output)


@alarm_app.command
def disarm(*, target: EtcdTarget = EtcdTarget(), output: KvOutput = "simple") -> None:
    """Disarm all alarms, and print them. Free space first, or they are raised again.

    A store that DeCube runs disarms NOSPACE by itself when it has room. This
    command also makes the source of `decube migrate` writable again.

    For example:

        decube kv del --prefix /old/
        decube kv compact --physical
        decube kv alarm disarm
    """

    async def disarm_all(store: RemoteStore) -> tuple[Alarm, ...]:
        raised = await store.alarms()
        for alarm in raised:
            await store.disarm(alarm)
        return raised

    _print_alarms(_request_alarms(target, "DELETE", disarm_all), output)


def _request_alarms(
    target: EtcdTarget, method: str, work: Callable[[RemoteStore], Awaitable[tuple[Alarm, ...]]]
) -> list[dict[str, str]]:
    def with_port() -> list[dict[str, str]]:
        alarms = asyncio.run(run_with_store(target, work))
        return [{"member": f"{alarm.member_id:x}", "alarm": alarm.name} for alarm in alarms]

    return run_with_login_or_port(
        target, lambda client: client.call(method, ALARMS)["alarms"], with_port
    )


def _print_alarms(rows: list[dict[str, str]], output: KvOutput) -> None:
    if output == "simple":
        for row in rows:
            print_line(f"member {row['member']} alarm {row['alarm']}")
    else:
        print_object({"alarms": rows}, output)
