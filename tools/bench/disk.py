"""Stores that are larger than memory: the engine `disk`, etcd, and the engine `log`."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING, Final

from tools.bench import processes
from tools.bench.figures import MET, MISSED, Bench, Figure, Row, Sample, Section, median
from tools.bench.programs import kubeload, sample

if TYPE_CHECKING:
    from tools.bench.processes import Server

ABOUT: Final = """\
5,000,000 objects of 70 + 512 bytes. Both servers may use only a quarter more memory than etcd's
heap, including the system's cache of their files. Puts, reads and lists of 500 go to random
objects. In the last rows 100,000 objects fit into memory, and the peer is DeCube with the engine
`log`."""
ABOUT_LARGE: Final = """\
The engine `disk` gets 2,500,000 objects of 70 + 4,000 bytes, the size of a pod. From its first
start the server may use 1 GB, including the system's cache of its files."""
LARGE_OBJECTS, LARGE_VALUE_BYTES, LARGE_MIB = 2_500_000, 4_000, 953
START_SECONDS_TARGET: Final = 10
OBJECTS: Final = 5_000_000
FITTING: Final = 100_000
MIB: Final = 1 << 20
CACHE_SHARE: Final = 0.25
START_SECONDS_MAX: Final = 300.0
GROUPS: Final = Path("/sys/fs/cgroup/memory")
# Load, name on the page, operations, clients, target ratio of the rates.
LOADS: Final = (
    ("update", "put", 100_000, 300, 1.5),
    ("get", "read of one object", 100_000, 300, 1.0),
    ("pages", "list of 500", 30, 4, 1.0),
)


class Group:
    """A limit for the memory of a process and of the files that it reads."""

    def __init__(self, name: str) -> None:
        self._path = GROUPS / f"decube-bench-{name}"
        self._path.mkdir(exist_ok=True)

    def limit(self, mib: int) -> None:
        """Set the limit."""
        (self._path / "memory.limit_in_bytes").write_text(str(mib * MIB))

    def heap_mib(self) -> int:
        """Return the memory of the processes without their files."""
        lines = (self._path / "memory.stat").read_text().splitlines()
        return int(next(line for line in lines if line.startswith("rss ")).split()[1]) // MIB

    def prefix(self) -> list[str]:
        """Return the beginning of a command that runs within the limit."""
        script = 'echo $$ > "$0/cgroup.procs"; exec "$@"'
        return ["/bin/sh", "-c", script, str(self._path)]

    def remove(self) -> None:
        """Remove it; its processes must have ended."""
        self._path.rmdir()


def loads(bench: Bench, servers: dict[str, Server], objects: int) -> dict[str, dict[str, Sample]]:
    """Load the servers in turn; return the medians by load and server."""
    found = {}
    for load, _, operations, clients, _ in LOADS:
        samples: dict[str, list[Sample]] = {name: [] for name in servers}
        for _ in range(bench.rounds):
            for name, server in servers.items():
                flags = {"objects": objects, "clients": clients}
                got = kubeload(server, load, operations=bench.sized(operations), **flags)[load]
                samples[name].append(sample(got))
                print(f"  {load}, {objects:,} objects, {name}: {samples[name][-1]}", flush=True)
        found[load] = {name: median(each) for name, each in samples.items()}
    return found


def larger_than_memory(bench: Bench, section: Section) -> None:
    """Compare both in as much memory as etcd needs."""
    objects = bench.sized(OBJECTS)
    groups = {name: Group(name) for name in ("etcd", "decube")}
    with ExitStack() as stack:
        stack.callback(lambda: [group.remove() for group in groups.values()])
        servers = {
            "etcd": stack.enter_context(processes.etcd(bench.directory / "etcd")),
            "decube": stack.enter_context(
                processes.decube(
                    bench.directory / "decube",
                    DECUBE_SNAPSHOT_ENABLED="false",
                    DECUBE_STORE_ENGINE="disk",
                )
            ),
        }
        for name, server in servers.items():
            kubeload(server, "fill", objects=objects, clients=32)
            server.wait_until_at_rest()
            print(f"  {name} has {objects:,} objects", flush=True)
            server.process.ready_seconds_max = START_SECONDS_MAX
            server.process.command = [*groups[name].prefix(), *server.process.command]
            server.restart(kill=False)
        kubeload(servers["etcd"], "update", objects=objects, operations=bench.sized(100_000))
        mib = round(groups["etcd"].heap_mib() * (1 + CACHE_SHARE))
        for group in groups.values():
            group.limit(mib)
        started = Figure(
            "start with these objects", "s", servers["etcd"].start_s, servers["decube"].start_s
        )
        found = loads(bench, servers, objects)
        for load, name, *_, target in LOADS:
            peer, own = found[load]["etcd"], found[load]["decube"]
            what = f"{name}, {objects:,} objects in {mib:,} MiB"
            section.rows.append(Row(what, processes.ETCD, peer, own, target))
        memory = {name: server.memory_bytes() / MIB for name, server in servers.items()}
        what = "resident memory"
        section.figures += [started, Figure(what, "MiB", memory["etcd"], memory["decube"], None)]


def within_memory(bench: Bench, section: Section) -> None:
    """Compare the engines `disk` and `log`."""
    objects = bench.sized(FITTING)
    with ExitStack() as stack:
        servers = {
            engine: stack.enter_context(
                processes.decube(
                    bench.directory / engine,
                    DECUBE_SNAPSHOT_ENABLED="false",
                    DECUBE_STORE_ENGINE=engine,
                )
            )
            for engine in ("log", "disk")
        }
        for server in servers.values():
            kubeload(server, "fill", objects=objects, clients=32)
        found = loads(bench, servers, objects)
        for load, name, *_ in LOADS:
            peer, own = found[load]["log"], found[load]["disk"]
            what = f"{name}, {objects:,} objects"
            section.rows.append(Row(what, "engine `log`", peer, own, 0.7))


def measure(bench: Bench) -> Section:
    """Measure both; the first needs root and version 1 of control groups."""
    section = Section("Larger than memory", ABOUT)
    larger_than_memory(bench, section)
    within_memory(bench, section)
    return section


def measure_large(bench: Bench) -> Section:
    """Measure ten gigabytes in one; it needs root and version 1 of control groups."""
    objects, group = bench.sized(LARGE_OBJECTS), Group("large")
    flags = {"objects": objects, "value_bytes": LARGE_VALUE_BYTES}
    settings = {"DECUBE_STORE_ENGINE": "disk", "DECUBE_ETCD_QUOTA_BACKEND_BYTES": str(20 << 30)}
    with ExitStack() as stack:
        stack.callback(group.remove)
        group.limit(LARGE_MIB)
        server = stack.enter_context(
            processes.decube(bench.directory / "large", DECUBE_SNAPSHOT_ENABLED="false", **settings)
        )
        server.process.ready_seconds_max = START_SECONDS_MAX
        server.process.command = [*group.prefix(), *server.process.command]
        server.restart(kill=False)
        kubeload(server, "fill", clients=32, **flags)
        rates = {
            load: kubeload(server, load, operations=50_000, **flags)[load]["rate"]
            for load in ("get", "update")
        }
        peak_mb = server.peak_memory_bytes() / 1e6
        starts_s = [server.restart(kill=kill) for kill in (True, False)]
    verdict = MET if max(starts_s) < START_SECONDS_TARGET else MISSED
    lines = [
        f"- the most resident memory: {peak_mb:,.0f} MB",
        f"- random objects: {rates['get']:,.0f} reads and {rates['update']:,.0f} puts in a second",
        (
            f"- start after `kill -9`: {starts_s[0]:.1f} s, after a clean stop: {starts_s[1]:.1f} s"
            f" (target: less than {START_SECONDS_TARGET} s: {verdict})"
        ),
    ]
    return Section("Ten gigabytes in one", ABOUT_LARGE, lines=lines)
