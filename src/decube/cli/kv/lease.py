"""`decube kv lease`: leases of the store, like those of etcdctl."""

import asyncio
from typing import Annotated, Final

from cyclopts import App, Parameter

from decube.cli.arguments import parse_ttl_seconds, to_printable_line
from decube.cli.kv.output import KvOutput
from decube.cli.kv.target import EtcdTarget, parse_lease_id, run_with_store
from decube.cli.other_meanings import report_empty_list
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object, print_stream_item
from decube.kit.clock import SystemClock
from decube.kit.errors import Unavailable
from decube.store.protocol import Store
from decube.store.types import LeaseId, format_lease_id

app = App(
    name="lease",
    help="""Leases of the store, with their keys.

There are two other kinds of leases: `decube leases` holds names as locks, and
`decube get leases` shows those of Kubernetes.
""",
    version_flags=[],
)

_KEEP_ALIVES_PER_TTL: Final = 3
_RETRY_S: Final = 1.0
_CLOCK: Final = SystemClock()


@app.command
def grant(
    ttl: Annotated[str, Parameter(help="Seconds, or a duration like 5m.")],
    /,
    *,
    target: EtcdTarget = EtcdTarget(),
    output: KvOutput = "simple",
) -> None:
    """Grant a lease, and print its id and TTL.

    For example:

        decube kv lease grant 60
    """
    ttl_s = parse_ttl_seconds(ttl)
    granted = asyncio.run(run_with_store(target, lambda store: store.lease_grant(ttl_s)))
    if output == "simple":
        print_line(f"lease {format_lease_id(granted.id)} granted with TTL({granted.ttl_s}s)")
    else:
        print_object({"lease": format_lease_id(granted.id), "ttl_s": granted.ttl_s}, output)


@app.command
def revoke(
    lease: str, /, *, target: EtcdTarget = EtcdTarget(), output: KvOutput = "simple"
) -> None:
    """Revoke a lease and delete its keys.

    For example:

        decube kv lease revoke 694d9b2f6a1c3e07
    """
    id_ = parse_lease_id(lease)
    asyncio.run(run_with_store(target, lambda store: store.lease_revoke(id_)))
    if output == "simple":
        print_line(f"lease {format_lease_id(id_)} revoked")
    else:
        print_object({"lease": format_lease_id(id_)}, output)


@app.command(name="keep-alive")
def keep_alive(
    lease: str,
    /,
    *,
    once: Annotated[bool, Parameter(negative=(), help="Renew it only once.")] = False,
    target: EtcdTarget = EtcdTarget(),
    output: KvOutput = "simple",
) -> None:
    """Renew a lease until Ctrl-C or until it expires, also after a restart of the server.

    For example:

        decube kv lease keep-alive 694d9b2f6a1c3e07
    """
    id_ = parse_lease_id(lease)

    async def renew(store: Store) -> None:
        expires_s, failed = 0.0, False
        while True:
            sent_s = _CLOCK.monotonic_s()
            try:
                ttl_s = await store.lease_keep_alive(id_)
            except Unavailable as error:
                if sent_s >= expires_s:
                    raise
                if not failed:
                    report(f"{error.message}; trying again")
                failed = True
                await _CLOCK.sleep(_RETRY_S)
                continue
            expires_s, failed = sent_s + ttl_s, False
            if output == "simple":
                print_line(f"lease {format_lease_id(id_)} keepalived with TTL({ttl_s})")
            else:
                print_stream_item({"lease": format_lease_id(id_), "ttl_s": ttl_s}, output)
            if once:
                return
            await _CLOCK.sleep(ttl_s / _KEEP_ALIVES_PER_TTL)

    asyncio.run(run_with_store(target, renew))


@app.command(name="list")
def list_leases(*, target: EtcdTarget = EtcdTarget(), output: KvOutput = "simple") -> None:
    """List the live leases.

    For example:

        decube kv lease list -o json
    """
    leases = asyncio.run(run_with_store(target, lambda store: store.leases()))
    if output == "simple":
        for lease in leases:
            print_line(format_lease_id(lease))
        if not leases:
            report_empty_list("leases in the store", "kv lease list")
    else:
        print_object({"leases": [format_lease_id(lease) for lease in leases]}, output)


@app.command
def ttl(
    lease: str,
    /,
    *,
    keys: Annotated[bool, Parameter(negative=(), help="Also list its keys.")] = False,
    target: EtcdTarget = EtcdTarget(),
    output: KvOutput = "simple",
) -> None:
    """Show the remaining time of a lease.

    For example:

        decube kv lease ttl 694d9b2f6a1c3e07 --keys
    """
    id_: LeaseId = parse_lease_id(lease)
    info = asyncio.run(
        run_with_store(target, lambda store: store.lease_status(id_, with_keys=keys))
    )
    if output == "simple":
        text = f"lease {format_lease_id(id_)} granted with TTL({info.granted_ttl_s}s)"
        text += f", remaining({info.remaining_ttl_s}s)"
        shown = " ".join(map(to_printable_line, info.keys))
        print_line(text + (f", attached keys({shown})" if keys else ""))
        return
    attached = [key.decode(errors="backslashreplace") for key in info.keys]
    status = {
        "lease": format_lease_id(id_),
        "granted_ttl_s": info.granted_ttl_s,
        "remaining_ttl_s": info.remaining_ttl_s,
    }
    print_object({**status, "keys": attached} if keys else status, output)
