"""From a changed line of source to the first response with it, through `decube deploy`."""

from __future__ import annotations

import os
import re
import statistics
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, NamedTuple

from tests.support.installation.release import build_release
from tests.support.installation.shop import BUILDER_LOG, FIRST_OPTIONS, shop_on_three_machines

from tools.bench.figures import MET, MISSED, Section, table

if TYPE_CHECKING:
    from tests.support.installation.shop import Shop

    from tools.bench.figures import Bench

TITLE = "Deploying a changed line"
LIVE_S_MAX = 15
CHANGES_PER_ROUND = 2
_POLL_S = 0.2
_LIFETIME_S = 86_400
_LAYER_BYTES = "tar --create --blocking-factor 1 --directory /media/shop www | wc -c"
ABOUT = """\
Three installed servers run a Compose application with PostgreSQL behind HTTPS. One line of its
source changes, and `decube deploy` runs on a server. The change is live when a response has it. The
build is the time of `buildah build` for both services; their export counts as DeCube's. Repeat it
as root with `.venv/bin/python -m tools.bench --only deployments`."""


class Change(NamedTuple):
    """One deployment. Its times begin with the command, and exclude the build."""

    live_s: float
    ended_s: float
    build_s: float
    layers_sent: int
    sent: str
    load: float


def measure(bench: Bench) -> Section:
    """Install three machines, and deploy changes. Needs root, Buildah and PostgreSQL."""
    directory = bench.directory / "deployments"
    release = build_release(directory / "release")
    with shop_on_three_machines(directory / "lab", release, _LIFETIME_S) as shop:
        shop.edit("first")
        first = shop.deploy(FIRST_OPTIONS)
        if first.returncode:
            raise RuntimeError(first.stderr)
        changes = [_change(shop, f"v{n}") for n in range(bench.rounds * CHANGES_PER_ROUND)]
        layer_bytes = int(shop.builder.run(_LAYER_BYTES))
    return _section(changes, layer_bytes, _sent(first.stderr, "db"))


def _change(shop: Shop, version: str) -> Change:
    shop.builder.run(f": > {BUILDER_LOG}")
    shop.edit(version)
    began_s = time.monotonic()
    with ThreadPoolExecutor(1) as pool:
        running = pool.submit(lambda: (shop.deploy(), time.monotonic()))
        while True:
            has_ended = running.done()
            if shop.fetch(shop.leader).text.startswith(f"{version} "):
                break
            if has_ended and running.result()[0].returncode:
                raise RuntimeError(running.result()[0].stderr)
            time.sleep(_POLL_S)  # noqa: TID251 - polls other processes
        live_s = time.monotonic() - began_s
        done, ended_s = running.result()
    calls = map(str.split, shop.builder.run(f"cat {BUILDER_LOG}").splitlines())
    build_s = sum(float(end) - float(start) for command, start, end in calls if command == "build")
    layers = sum(map(int, re.findall(r": sent (\d+) of", done.stderr)))
    sent, load = _sent(done.stderr, "web"), os.getloadavg()[0]
    return Change(live_s - build_s, ended_s - began_s - build_s, build_s, layers, sent, load)


def _sent(progress: str, service: str) -> str:
    return str(re.findall(rf"{service}: sent \d+ of \d+ layers, (.*)", progress)[0])


def _section(changes: list[Change], layer_bytes: int, first_sent: str) -> Section:
    columns = {
        "until it is live, without the build": [change.live_s for change in changes],
        "until the command ends, without the build": [change.ended_s for change in changes],
        "the build": [change.build_s for change in changes],
    }
    rows = [
        (what, f"{statistics.median(values):.1f}", f"{max(values):.1f}")
        for what, values in columns.items()
    ]
    fast = MET if max(change.live_s for change in changes) < LIVE_S_MAX else MISSED
    small = MET if all(change.layers_sent == 1 for change in changes) else MISSED
    loads = sorted(change.load for change in changes)
    sizes = f"{changes[-1].sent} for a layer of {layer_bytes:,} bytes without compression"
    lines = [
        *table((f"seconds, {len(changes)} changes", "median", "slowest"), rows),
        "",
        f"- target: each change is live in under {LIVE_S_MAX} s plus the build: {fast}",
        f"- target: each sends only the changed layer: {small}",
        f"- sent: {sizes}; {first_sent} for the first image",
        f"- load average of the machine: {loads[0]:.1f} to {loads[-1]:.1f}",
    ]
    return Section(TITLE, ABOUT, lines=lines)
