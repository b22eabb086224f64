"""Writes the archive of `decube doctor --bundle`, which is meant to be sent to other people.

It contains only what `_sources` lists: no data of the store, no files with keys, no variables and
no output of pods or jobs. All of it passes through a `Redactor`, in case a secret got into a log.
"""

from __future__ import annotations

import io
import json
import os
import platform
import tarfile
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import msgspec

from decube.client.routes import SNAPSHOTS
from decube.config.describe import nested_values
from decube.config.keys import keys, setting_value
from decube.doctor.checks.machine import installed_units
from decube.doctor.checks.problems import WORKLOADS_CHECK
from decube.doctor.checks.secret import secret_files
from decube.doctor.findings import describe
from decube.doctor.metrics import read_metrics
from decube.doctor.redaction import Redactor, secret_values
from decube.installation import systemd
from decube.installation.components import list_components, list_nodes, read_kubernetes
from decube.installation.server_list import read_server_state
from decube.installation.upgrade.record import read_upgrade
from decube.kit.clock import SystemClock
from decube.kit.errors import AlreadyExists, DecubeError, Invalid, system_reason
from decube.kit.files import create_file
from decube.kit.text import read_text
from decube.kit.version import product_version
from decube.kube.metadata import name_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

    from decube.doctor.findings import Finding
    from decube.doctor.target import Target
    from decube.installation.local_server import LocalServer

_LOG_LINES: Final = 2000
_LOG_BYTES: Final = 1 << 20
_EVENTS_MAX: Final = 500
_EVENT_FIELDS: Final = ("lastTimestamp", "type", "reason", "involvedObject", "message", "count")


def write_bundle(file: Path, target: Target, findings: Sequence[Finding]) -> None:
    """Create the archive, readable only by this user. Raises `AlreadyExists` and `Invalid`."""
    # The problem of a workload can quote the last output of its container.
    shared = [finding for finding in findings if finding.check != WORKLOADS_CHECK]
    sources = {"findings.json": lambda: shared, **dict(_sources(target))}
    with ThreadPoolExecutor(len(sources)) as pool:
        contents = list(pool.map(partial(_collect, redactor_for(target)), sources.items()))
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, content in contents:
            member = tarfile.TarInfo(f"decube-doctor/{name}")
            member.size, member.mtime = len(content), int(SystemClock().unix_s())
            archive.addfile(member, io.BytesIO(content))
    try:
        create_file(file, buffer.getvalue())
    except FileExistsError as error:
        raise AlreadyExists(f"{file} exists", hint="--file names another") from error
    except OSError as error:
        raise Invalid(f"cannot write {file}: {system_reason(error)}", field="file") from error


def redactor_for(target: Target) -> Redactor:
    """Return a redactor that knows the secrets in this machine's settings, variables and files."""
    secrets = [*secret_values(target.environment), *secret_values(os.environ)]
    if (settings := target.settings) is not None:
        secrets += [
            str(setting_value(settings, path)) for path, key in keys().items() if key.secret
        ]
    with suppress(DecubeError):
        state = read_server_state(target.server.directory) if target.server else None
        secrets += [*filter(None, (state.peer_secret, state.other_peer_secret))] if state else []
    for file in secret_files(target):
        if file == target.layout.environment:
            continue
        with suppress(OSError, ValueError):
            lines = [line.strip() for line in read_text(file).splitlines()]
            if file.name == "kubeconfig":
                secrets += [line.split()[-1].strip('",') for line in lines if "key-data" in line]
            else:
                secrets += [line for line in lines if len(lines) == 1 or not line.startswith("# ")]
    return Redactor(secrets)


def _collect(redactor: Redactor, source: tuple[str, Callable[[], object]]) -> tuple[str, bytes]:
    """Return the name and content of a file, or of one that says why it is missing."""
    name, read = source
    try:
        value = read()
    except Exception as error:  # noqa: BLE001 - a broken machine needs its report most
        name, value = f"{name}.error", describe(error)
    if isinstance(value, str):
        text = redactor.redact(value)
    else:
        text = json.dumps(redactor.redact_value(msgspec.to_builtins(value)), indent=2)
    return name, f"{text.rstrip()}\n".encode(errors="replace")


def _sources(target: Target) -> Iterator[tuple[str, Callable[[], object]]]:
    yield "machine.json", partial(_describe_machine, target)
    yield (
        "versions.json",
        lambda: [
            component._asdict() for component in list_components(target.api, target.kubeconfig)
        ],
    )
    if (loaded := target.loaded) is not None:
        yield "configuration.json", partial(nested_values, loaded, changed_only=True)
        if loaded.settings.logging.output not in ("stdout", "stderr"):
            yield "logs/server.log", partial(_read_end, Path(loaded.settings.logging.output))
    if target.installation is not None:
        yield "upgrade.json", partial(read_upgrade, target.layout)
    for unit in installed_units(target):
        yield f"logs/{unit}.log", partial(_read_journal, unit)
        yield f"services/{unit}.json", partial(systemd.status, unit)
    if target.server is not None:
        yield "cluster.json", target.server.cluster
    if (api := target.api) is not None:
        yield "status.json", lambda: {**api.info(), "health": api.client().health({})}
        yield "replication.json", api.replication
        yield "executors.json", api.executors
        yield "snapshots.json", partial(_list_snapshots, api)
        yield "metrics.txt", partial(read_metrics, api)
    if target.api is not None or target.agent_kubeconfig is not None:
        yield "nodes.json", partial(_list_nodes, target)
        yield "events.json", partial(_list_events, target)


def _describe_machine(target: Target) -> dict[str, object]:
    system: dict[str, str] = {}
    with suppress(OSError, UnicodeDecodeError):
        system = platform.freedesktop_os_release()
    return {
        "time": SystemClock().now(),
        "decube": product_version(),
        "python": platform.python_version(),
        "system": system.get("PRETTY_NAME", ""),
        "kernel": platform.release(),
        "architecture": platform.machine(),
        "cpus": os.cpu_count(),
        "load": os.getloadavg(),
        "installation": target.installation,
        "releases": sorted(path.name for path in target.layout.releases.glob("*")),
    }


def _read_journal(unit: str) -> str:
    return "\n".join(systemd.journal(unit, _LOG_LINES, with_times=True))


def _read_end(file: Path) -> str:
    with file.open("rb") as log:
        start = log.seek(max(0, file.stat().st_size - _LOG_BYTES))
        lines = log.read(_LOG_BYTES).decode(errors="replace").splitlines()
    # The redactor would not recognize a secret whose beginning is cut off.
    return "\n".join(lines[1 if start else 0 :][-_LOG_LINES:])


def _list_snapshots(server: LocalServer) -> list[dict[str, Any]]:
    snapshots = server.client().call("GET", SNAPSHOTS, query={"limit": "20"})["snapshots"]
    return [{**snapshot, "metadata": {}} for snapshot in snapshots]


def _list_nodes(target: Target) -> list[dict[str, object]]:
    """Return the nodes without annotations, which can contain anything."""
    kubeconfig = target.kubeconfig
    return [
        {"name": name_of(node), "spec": node.get("spec"), "status": node.get("status")}
        for node in (list_nodes(kubeconfig) if kubeconfig else ())
    ]


def _list_events(target: Target) -> list[dict[str, object]]:
    """Return the latest warnings. Only a server's credentials may list them."""
    kubeconfig = target.kubeconfig
    if kubeconfig is None or kubeconfig == target.agent_kubeconfig:
        return []
    events = read_kubernetes(kubeconfig, "/api/v1/events?fieldSelector=type%3DWarning")["items"]
    latest = sorted(events or (), key=lambda event: event.get("lastTimestamp") or "")[-_EVENTS_MAX:]
    return [{field: event.get(field) for field in _EVENT_FIELDS} for event in latest]
