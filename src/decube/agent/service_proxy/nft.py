"""Commits nftables transactions with `nft`, and finds the cause when one is rejected.

The diagnosis uses `nft --check`, which sends a transaction to the kernel without committing it.
"""

from __future__ import annotations

import asyncio
import shutil
from asyncio.subprocess import DEVNULL, PIPE
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from decube.agent.service_proxy.nftables_monitor import suppress_nftables_monitor
from decube.agent.service_proxy.table import (
    TABLE_NAME,
    KernelDependentProxyFeature,
    nft_script_for_empty_table,
)
from decube.kit.errors import Internal, Unavailable
from decube.kit.net.ip_families import IPV4, IPV6
from decube.kit.process.subprocesses import run_program
from decube.kube.nftables_syntax import nft_delete_table_script

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Sequence

    from decube.kit.net.ip_families import IpFamily

ROUTE_PROTOCOL: Final = "77"
"""The `proto` that marks the IP routes which DeCube adds."""
_HELD_BACK_CHARACTERS: Final = len("}\n")
_COMMIT_TIMEOUT_S: Final = 120.0
_ERROR_LENGTH_MAX: Final = 300
_DRY_RUNS_MAX: Final = 200


def is_nft_installed() -> bool:
    """Return whether `nft` is installed."""
    return shutil.which("nft") is not None


async def commit_transaction(script: Iterable[str], *, is_dry_run: bool = False) -> None:
    """Run the chunks of a script as one transaction of `nft -f -`. Raises `Unavailable`.

    `nft` parses the first chunks while the later ones are computed.
    """
    if is_dry_run:
        await _run_nft(script, "--check")
    else:
        with suppress_nftables_monitor():
            await _run_nft(script)


async def _run_nft(script: Iterable[str], *options: str) -> None:
    try:
        process = await asyncio.create_subprocess_exec(
            "nft", *options, "-f", "-", stdin=PIPE, stdout=DEVNULL, stderr=PIPE
        )
    except OSError as error:
        raise Unavailable(f"cannot run nft: {error.strerror}") from error
    if process.stdin is None or process.stderr is None:
        raise Internal("nft has no pipes")
    output = asyncio.create_task(process.stderr.read(), name="nft-stderr")
    try:
        async with asyncio.timeout(_COMMIT_TIMEOUT_S):
            await _write_script_to_stdin(process.stdin, script)
            stderr = await output
    except BaseException as error:
        output.cancel()
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        if isinstance(error, TimeoutError):
            raise Unavailable(f"nft has not finished within {_COMMIT_TIMEOUT_S:.0f} s") from error
        raise
    if await process.wait():
        raise Unavailable(f"nft failed: {_first_nft_error(stderr.decode(errors='replace'))}")


async def remove_service_proxy_rules() -> None:
    """Delete the proxy's table and routes, like `kube-proxy --cleanup`. Raises `Unavailable`."""
    await run_program("ip", "route", "flush", "table", "local", "proto", ROUTE_PROTOCOL)
    with suppress(Unavailable):  # A kernel without IPv6 has no such routes.
        await run_program("ip", "-6", "route", "flush", "table", "local", "proto", ROUTE_PROTOCOL)
    if is_nft_installed():
        await delete_ipv4_and_ipv6_tables(TABLE_NAME)


async def delete_ipv4_and_ipv6_tables(name: str) -> None:
    """Delete the `ip` and `ip6` nftables tables with this name, if any. Raises `Unavailable`."""
    await commit_transaction([nft_delete_table_script(IPV4, name)])
    with suppress(Unavailable):  # A kernel without IPv6 has no such table.
        await commit_transaction([nft_delete_table_script(IPV6, name)])


async def find_unsupported_nftables_features(
    family: IpFamily = IPV4,
) -> dict[KernelDependentProxyFeature, str]:
    """Return the Service features, like session affinity, that nftables rejects, with the errors.

    Raises `Unavailable` if even the table without these features is rejected.
    """
    if not await _dry_run_error_message(nft_script_for_empty_table(family)):
        return {}
    features = set(KernelDependentProxyFeature)
    await commit_transaction([nft_script_for_empty_table(family, features)], is_dry_run=True)
    errors = {
        feature: await _dry_run_error_message(
            nft_script_for_empty_table(family, features - {feature})
        )
        for feature in KernelDependentProxyFeature
    }
    return {feature: error for feature, error in errors.items() if error}


async def bisect_rules_rejected_by_nft[ItemT](
    items: Sequence[ItemT], script_of: Callable[[Sequence[ItemT]], str]
) -> dict[ItemT, str]:
    """Find the items (such as Service addresses) whose rules `nft` rejects, by bisection.

    Returns the error message for each such item. The number of dry runs is limited; once it is
    reached, all items of a failing group count as rejected.
    """
    rejected: dict[ItemT, str] = {}
    groups, dry_runs = [items] if items else [], 0
    while groups:
        group = groups.pop(0)
        dry_runs += 1
        if not (error := await _dry_run_error_message(script_of(group))):
            continue
        if len(group) == 1 or dry_runs + len(groups) >= _DRY_RUNS_MAX:
            rejected |= dict.fromkeys(group, error)
        else:
            middle = len(group) // 2
            groups += (group[:middle], group[middle:])
    return rejected


async def _dry_run_error_message(script: str) -> str:
    """Return the error with which `nft` would reject a script, or "" if it would succeed."""
    try:
        await commit_transaction([script], is_dry_run=True)
    except Unavailable as error:
        return error.message
    return ""


async def _write_script_to_stdin(stdin: asyncio.StreamWriter, script: Iterable[str]) -> None:
    """Write a script to `nft`, holding back the end of each chunk until the next one is ready.

    If this process dies midway, `nft` sees an incomplete command and commits nothing.
    """
    tail = ""
    # If nft exits early, its stderr has the reason. uvloop raises `RuntimeError` in that case.
    with suppress(ConnectionError, RuntimeError):
        for chunk in script:
            stdin.write((tail + chunk[:-_HELD_BACK_CHARACTERS]).encode())
            tail = chunk[-_HELD_BACK_CHARACTERS:]
            await stdin.drain()
        stdin.write(tail.encode())
    stdin.close()


def _first_nft_error(stderr: str) -> str:
    """Return nft's first error and the command that it quotes, as one line."""
    lines = [line.strip() for line in stderr.strip().splitlines()[:2]]
    return " in: ".join(lines).split("Error: ", 1)[-1][:_ERROR_LENGTH_MAX]
