"""DeCube and kine on the same PostgreSQL, and the size of DeCube's tables under steady churn."""

from __future__ import annotations

import os
import time
from functools import partial
from typing import TYPE_CHECKING, Final

from tools.bench import processes
from tools.bench.figures import Bench, Row, Section, amount, table, verdict
from tools.bench.kubernetes import PHASES, in_turn
from tools.bench.programs import FailedError, held, kubeload_command
from tools.postgres import Postgres

if TYPE_CHECKING:
    from contextlib import AbstractContextManager
    from pathlib import Path

    from tools.bench.processes import Server

ABOUT: Final = """\
Kubernetes' load, as above, with {objects:,} objects, on `store.backend: postgres` and on kine.
Both use one PostgreSQL {version} on the same machine, with its default durability and a new
database for each round. Autovacuum looks every 5 seconds, so that the planner has statistics.
kine has a fixed pool of {pool} connections, with which it is faster than with its default.
The CPU times do not include PostgreSQL's. The load average at the start was {load:.1f}."""
ABOUT_TABLES: Final = """\
{rate} puts of 512 bytes per second on {keys:,} keys, with a history of {retention}, and with
PostgreSQL's default settings. Sizes include indexes and the space of dead rows. Growth compares the
largest size in the last third of the run with that in the second third: without any cleanup it
would be 1.5x."""
RATE_TARGET: Final = 3.0
GROWTH_TARGET: Final = 1.1
_SETTINGS: Final = {"autovacuum_naptime": "5"}
_OBJECTS, _LISTS = 10_000, 300
_RATE, _KEYS, _RETENTION, _MINUTES = 500, 5_000, "30s", 9
_SIZES: Final = (
    "SELECT pg_total_relation_size('decube.keys'), pg_total_relation_size('decube.replaced'), "
    "sum(pg_total_relation_size(relid)) FROM pg_stat_user_tables"
)


def measure(bench: Bench) -> Section:
    """Measure both in turn. The sizes are smaller than for etcd, because kine's lists are slow."""
    load, objects = os.getloadavg()[0], bench.sized(_OBJECTS)
    with Postgres(origin=None, is_standby=False, parent=bench.directory, **_SETTINGS) as postgres:
        version = postgres.sql("SHOW server_version")
        servers = {name: partial(_start, postgres, name) for name in ("kine", "decube")}
        found = in_turn(bench, servers, _OBJECTS, _LISTS)
    pool = processes.KINE_CONNECTIONS
    about = ABOUT.format(objects=objects, version=version, pool=pool, load=load)
    section = Section("A store in PostgreSQL", about)
    for phase, name, *_ in PHASES:
        peer, own = found["kine"][phase], found["decube"][phase]
        section.rows.append(Row(name, "kine", peer, own, RATE_TARGET))
    return section


def measure_tables(bench: Bench) -> Section:
    """Overwrite the same keys at a fixed rate, and read the sizes of the tables each minute."""
    settings, sizes = {"DECUBE_ETCD_AUTO_COMPACTION_RETENTION": _RETENTION}, []
    with (
        Postgres(parent=bench.directory) as postgres,
        _start(postgres, "decube", bench.directory / "decube", **settings) as server,
        held(kubeload_command(server, "paced", rate=_RATE, objects=_KEYS, connections=4)) as load,
    ):
        for _ in range(_MINUTES):
            time.sleep(bench.sized(60))  # noqa: TID251 - the length of the load
            sizes.append([int(size) / 1e6 for size in postgres.sql(_SIZES).split("|")])
            print(f"  {sizes[-1]}", flush=True)
        result = load.end()
    if result.get("failures"):
        raise FailedError(f"puts have failed: {result}")
    totals, third = [total for *_, total in sizes], _MINUTES // 3
    growth = max(totals[-third:]) / max(totals[third:-third])
    names = ("`decube.keys`, MB", "`decube.replaced`, MB", "all tables, MB")
    rows = [(name, *(amount(size[index]) for size in sizes)) for index, name in enumerate(names)]
    about = ABOUT_TABLES.format(rate=_RATE, keys=_KEYS, retention=_RETENTION)
    section = Section("Tables in PostgreSQL under churn", about)
    section.lines += table(("minute", *(str(minute + 1) for minute in range(_MINUTES))), rows)
    puts = f"{result['operations']:,} puts"
    section.lines += [
        "",
        f"Growth, with {puts}: **{growth:.2f}x**, {verdict(GROWTH_TARGET, growth)}.",
    ]
    return section


def _start(
    postgres: Postgres, name: str, directory: Path, **settings: str
) -> AbstractContextManager[Server]:
    postgres.sql(
        "DROP DATABASE decube WITH (FORCE)",
        "CREATE DATABASE decube OWNER decube",
        "CHECKPOINT",
        database="postgres",
    )
    url = f"{postgres.url}?sslmode=disable"
    if name == "kine":
        return processes.kine(directory, url)
    settings |= {"DECUBE_STORE_BACKEND": "postgres", "DECUBE_STORE_URL": url}
    return processes.decube(directory, **settings)
