"""Runs `nft`, `conntrack` and `ip`."""

from __future__ import annotations

import asyncio
import re
import shutil
from asyncio.subprocess import PIPE
from contextlib import suppress
from typing import TYPE_CHECKING, Final, NamedTuple, TypeVar

from decube.kit.errors import Internal, Unavailable
from decube.kit.programs import run_program
from decube.parts.orchestrator.service_proxy.netlink import has_ipv4_rules, has_ipv4_table
from decube.parts.orchestrator.service_proxy.table import DELETE_TABLE, TABLE, Feature, empty_table

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

_FLOW: Final = re.compile(
    r" dst=(\S+) sport=\d+ dport=(\d+) .*?\bsrc=(\S+) dst=\S+ sport=(\d+) dport=\d+"
)
_OWN_ROUTES: Final = "77"
"""Marks the routes of this proxy."""
_END: Final = len("}\n")
_COMMIT_S_MAX: Final = 120.0
_ERROR_MAX: Final = 300


class Flow(NamedTuple):
    """Connections from anywhere to an address, like `10.96.0.10 . 17 . 53`, and their endpoint."""

    address: str
    endpoint: str


async def commit(text: Iterable[str], *, is_dry_run: bool = False) -> None:
    """Apply a transaction, which is one text in pieces. Raises `Unavailable`.

    `nft` reads the text while the rest of it is computed. The end of each piece waits for the
    next piece: if this process ends, `nft` finds an incomplete command and changes nothing.
    """
    options = ("--check",) if is_dry_run else ()
    try:
        process = await asyncio.create_subprocess_exec(
            "nft", *options, "-f", "-", stdin=PIPE, stdout=PIPE, stderr=PIPE
        )
    except OSError as error:
        raise Unavailable(f"cannot run nft: {error.strerror}") from error
    given, output, problem = process.stdin, process.stdout, process.stderr
    if given is None or output is None or problem is None:
        raise Internal("nft has no pipes")
    answers = asyncio.gather(output.read(), problem.read())
    try:
        async with asyncio.timeout(_COMMIT_S_MAX):
            await _write(given, text)
            _, reason = await answers
    except BaseException as error:
        answers.cancel()
        with suppress(ProcessLookupError):
            process.kill()
        await process.wait()
        if isinstance(error, TimeoutError):
            raise Unavailable(f"nft has not finished within {_COMMIT_S_MAX:.0f} s") from error
        raise
    if await process.wait():
        raise Unavailable(f"nft failed: {_first_error(reason.decode(errors='replace'))}")


def _first_error(output: str) -> str:
    """Return nft's first error and the command that it quotes, as one line."""
    lines = [line.strip() for line in output.strip().splitlines()[:2]]
    return " in: ".join(lines).split("Error: ", 1)[-1][:_ERROR_MAX]


async def _write(given: asyncio.StreamWriter, text: Iterable[str]) -> None:
    """Pass a text to a program, unless it ends early. Its own output says why."""
    end = ""
    with suppress(ConnectionError, RuntimeError):  # uvloop raises the second.
        for piece in text:
            given.write((end + piece[:-_END]).encode())
            end = piece[-_END:]
            await given.drain()
        given.write(end.encode())
    given.close()


def has_nftables() -> bool:
    """Return whether `nft` is installed."""
    return shutil.which("nft") is not None


async def has_table(name: str = TABLE) -> bool:
    """Return whether a table exists. Other programs can remove all tables at once."""
    # By a thread, because the kernel can be busy with a large transaction.
    return await asyncio.to_thread(has_ipv4_table, name.removeprefix("ip "))


async def has_rules(table: str, chain: str) -> bool:
    """Return whether a chain has rules. Other programs can flush or remove it."""
    return await asyncio.to_thread(has_ipv4_rules, table.removeprefix("ip "), chain)


async def add_local_route(address: str) -> None:
    """Let this machine answer at an address. Raises `Unavailable`."""
    await run_program("ip", "route", "replace", "local", address, "dev", "lo", "proto", _OWN_ROUTES)


async def remove_rules() -> None:
    """Remove everything that the proxy has set up on this machine. Raises `Unavailable`."""
    await run_program("ip", "route", "flush", "table", "local", "proto", _OWN_ROUTES)
    if has_nftables():
        await commit([DELETE_TABLE])


async def forget_connections(endpoints: Mapping[str, Collection[str]]) -> None:
    """End UDP connections to these addresses, unless they lead to one of the address's endpoints.

    The kernel remembers where the packets of a client went, and continues to send them there.
    Raises `Unavailable`.
    """
    for address, endpoint in parse_flows(await run_program("conntrack", "-L", "-p", "udp")):
        if address in endpoints and endpoint not in endpoints[address]:
            await _forget(address, endpoint)


async def _forget(address: str, endpoint: str) -> None:
    target, _, port = address.split(" . ")
    source, source_port = endpoint.split(" . ")
    known = ("--orig-dst", target, "--orig-port-dst", port)
    answering = ("--reply-src", source, "--reply-port-src", source_port)
    try:
        await run_program("conntrack", "-D", "-p", "udp", *known, *answering)
    except Unavailable as error:
        if "0 flow entries" not in str(error):
            raise


def parse_flows(listing: str) -> set[Flow]:
    """Read the output of `conntrack -L -p udp`."""
    found = set()
    for line in listing.splitlines():
        if match := _FLOW.search(line):
            target, port, source, source_port = match.groups()
            found.add(Flow(f"{target} . 17 . {port}", f"{source} . {source_port}"))
    return found


# MERGED Finds out which part of a rejected transaction nft or the kernel does not accept.
# MERGED
# MERGED `nft --check` sends a transaction to the kernel without committing it, so nothing changes here.

Item = TypeVar("Item")
_CHECKS_MAX: Final = 200


async def rejection_of(text: str) -> str:
    """Return why a transaction would fail, "" if it would succeed."""
    try:
        await commit([text], is_dry_run=True)
    except Unavailable as error:
        return error.message
    return ""


async def find_missing_features() -> dict[Feature, str]:
    """Return the features whose rules do not load here, with the reasons.

    Raises `Unavailable` if not even the table without them loads.
    """
    if not await rejection_of(empty_table()):
        return {}
    await commit([empty_table(set(Feature))], is_dry_run=True)
    reasons = {
        feature: await rejection_of(empty_table(set(Feature) - {feature})) for feature in Feature
    }
    return {feature: reason for feature, reason in reasons.items() if reason}


async def find_rejected(
    items: Sequence[Item], transaction_of: Callable[[Sequence[Item]], str]
) -> dict[Item, str]:
    """Return the items that make a transaction fail, with the reasons, by bisection.

    After too many checks, the items of each group that still fails all count as rejected.
    """
    rejected: dict[Item, str] = {}
    groups, checks = [items] if items else [], 0
    while groups:
        group = groups.pop(0)
        checks += 1
        if not (reason := await rejection_of(transaction_of(group))):
            continue
        if len(group) == 1 or checks + len(groups) >= _CHECKS_MAX:
            rejected |= dict.fromkeys(group, reason)
        else:
            middle = len(group) // 2
            groups += (group[:middle], group[middle:])
    return rejected
