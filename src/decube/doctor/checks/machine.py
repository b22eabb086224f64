"""Checks of this machine: its installation, resources, clock, services and container runtime."""

from __future__ import annotations

import asyncio
import ctypes
import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from decube.agent.disk_images.support import find_obstacle
from decube.agent.host_stats import has_disk_pressure, read_host_memory_usage, read_meminfo
from decube.agent.preflight import check_host_for_bundled_containerd, check_runtime_config_and_host
from decube.config.warnings import collect_config_warnings
from decube.cri.containerd_paths import listener_pid, locate_containerd
from decube.cri.managed_containerd import cni_plugin_directories
from decube.daemon.problems.disks import DISK_ERROR_BYTES, DISK_WARNING_BYTES
from decube.daemon.problems.machine import (
    CLOCK_STEP,
    MEMORY_ERROR_BYTES,
    MEMORY_STEP,
    MEMORY_WARNING_BYTES,
    SKEW_ERROR_S,
    SKEW_WARNING_S,
    measure_skew_s,
)
from decube.doctor.checks.network import server_urls
from decube.doctor.findings import Check, Result, ok_unless
from decube.installation import systemd
from decube.installation.checks import check_shared_containerd_paths
from decube.installation.layout import CONTAINERD_UNIT, UNITS, UPDATER_UNIT
from decube.installation.local_server import TIMEOUT_S
from decube.installation.release_keys import describe_keys, read_release_keys
from decube.installation.releases import current_release
from decube.installation.server_list import SERVER_STATE_FILE
from decube.installation.units import is_written_by_decube
from decube.installation.upgrade.pruning import release_of_process
from decube.installation.upgrade.record import read_upgrade
from decube.installation.upgrade.restore import KEPT_DATA_PREFIX
from decube.kit.clock import SystemClock
from decube.kit.errors import Invalid, Unavailable
from decube.kit.version import product_version

if TYPE_CHECKING:
    from collections.abc import Iterator

    from decube.doctor.findings import Severity
    from decube.doctor.target import Target

_GIB: Final = 1 << 30
_TIME_ERROR: Final = 5
"""What adjtimex(2) returns for a clock that is not synchronized."""


def check_installation(target: Target) -> Iterator[Result]:
    """Say what is on this machine, and whether this user can inspect it."""
    if (installation := target.installation) is not None:
        found = f"installed as {installation.name} ({', '.join(installation.roles)})"
    elif target.server is not None:
        found = f"a server's data is in {target.server.directory}"
    elif target.agent_data is not None:
        found = f"an agent's data is in {target.agent_data}"
    else:
        found = "nothing is installed, and no server was found (--data-dir selects one)"
    yield Result("ok", f"DeCube {product_version()}: {found}")
    if target.is_restricted:
        message = "this user cannot read its files, so most checks are left out"
        yield Result("warning", message, "run `sudo decube doctor`")


def check_configuration(target: Target) -> Iterator[Result]:
    """Report settings that are invalid or dangerous."""
    if target.loaded is None:
        remedy = "correct it before the next start; `decube config default` explains all keys"
        yield Result("error", target.configuration_error, remedy)
        return
    # Only a running server knows this, and a guess would be a false alarm.
    is_on = target.api is None or target.api.client().call("GET", "/api/v1/access/user")["is_on"]
    remedy = "change the setting if this is not intended; see `decube manual configuration`"
    warnings = collect_config_warnings(target.loaded, is_access_controlled=is_on)
    yield from ok_unless(
        (Result("warning", str(warning), remedy) for warning in warnings), "the settings are valid"
    )


def check_server_data(target: Target) -> Iterator[Result]:
    """Report an installed server whose data is gone, and which systemd therefore does not start."""
    layout = target.layout
    is_installed = is_written_by_decube(layout.units / UNITS["server"])
    if is_installed and not (layout.server_data / SERVER_STATE_FILE).exists():
        yield Result(
            "error",
            f"the server cannot start, because {layout.server_data} has no {SERVER_STATE_FILE}",
            "mount its disk, and run `decube install`; if the data is lost, repeat `decube join`, "
            "or use `decube install --restore` on the only server",
        )


def check_disks(target: Target) -> Iterator[Result]:
    """Check the free space of each file system that DeCube writes to."""
    directories = [target.agent_data, locate_containerd().root] if target.agent_data else []
    directories.append(target.server.directory if target.server else Path("/var/lib"))
    if target.installation is not None:
        directories += [target.layout.executor_data, target.layout.releases]
    existing = [directory for directory in directories if os.access(directory, os.F_OK)]
    for directory in {path.stat().st_dev: path for path in reversed(existing)}.values():
        free = shutil.disk_usage(directory).free
        message = f"{free / _GIB:.1f} GiB are free for {directory}"
        remedy = "free space on that disk, or enlarge it"
        if target.agent_data is not None and has_disk_pressure(directory):
            yield Result("error", f"{message}: a node evicts pods at this level", remedy)
        else:
            severity = _severity_below(free, DISK_WARNING_BYTES, DISK_ERROR_BYTES)
            yield Result(severity, message, remedy if severity != "ok" else "")


def check_disk_images(_target: Target) -> Iterator[Result]:
    """Say whether volumes can have limits. A node reports a problem once one needs that."""
    if obstacle := find_obstacle():
        yield Result("ok", f"volumes can only be directories, without a limit; {obstacle}")
    else:
        yield Result("ok", "volumes can have limits and snapshots")


def check_memory(target: Target) -> Iterator[Result]:
    """Check the available memory."""
    memory = read_host_memory_usage()
    severity = _severity_below(memory.available_bytes, MEMORY_WARNING_BYTES, MEMORY_ERROR_BYTES)
    message = (
        f"{memory.available_bytes / _GIB:.1f} of {memory.total_bytes / _GIB:.1f} GiB available"
    )
    if (swap_bytes := read_meminfo().get("SwapTotal")) and target.may_run_pods:
        message += f"; pods do not use the {swap_bytes / _GIB:.1f} GiB of swap"
    yield Result(severity, message, MEMORY_STEP if severity != "ok" else "")


def check_clock(target: Target) -> Iterator[Result]:
    """Compare the clock with those of the servers."""
    skews = dict(_measure_clock_skews(target))
    for server, skew_s in skews.items():
        if abs(skew_s) > SKEW_WARNING_S:
            relation = "ahead of" if skew_s > 0 else "behind"
            message = f"the clock is {abs(skew_s):.0f} s {relation} that of {server}"
            yield Result("error" if abs(skew_s) > SKEW_ERROR_S else "warning", message, CLOCK_STEP)
    if any(abs(skew_s) > SKEW_WARNING_S for skew_s in skews.values()):
        return
    agrees = ", and agrees with the servers" if skews else ""
    if _is_clock_synchronized():
        yield Result("ok", f"the clock is synchronized{agrees}")
    elif skews:
        yield Result("warning", f"the clock is not synchronized{agrees} so far", CLOCK_STEP)
    else:
        yield Result("ok", "the clock is not synchronized, which matters with several machines")


def _measure_clock_skews(target: Target) -> Iterator[tuple[str, float]]:
    """Yield the part of each difference that the duration of the request does not explain."""
    for server, url in server_urls(target).items():
        with suppress(Unavailable):  # `network/servers` reports it.
            if (skew_s := measure_skew_s(url, SystemClock(), TIMEOUT_S)) is not None:
                yield server, skew_s


def _is_clock_synchronized() -> bool:
    # A zeroed `struct timex` only reads the state.
    return bool(ctypes.CDLL(None).adjtimex(ctypes.create_string_buffer(512)) != _TIME_ERROR)


def installed_units(target: Target) -> list[str]:
    """Return the units of the installation, and those that were set up by hand."""
    roles = target.installation.roles if target.installation else ()
    expected = {UNITS[role] for role in roles}
    if not systemd.is_booted() or target.is_selected:
        return []
    return [
        unit
        for unit in (CONTAINERD_UNIT, *UNITS.values(), UPDATER_UNIT)
        if unit in expected or (target.layout.units / unit).exists()
    ]


def check_services(target: Target) -> Iterator[Result]:
    """Check that each service runs, starts at boot, and runs the selected release."""
    for unit in installed_units(target):
        yield from ok_unless(_find_service_problems(target, unit), f"{unit} is running")


def _find_service_problems(target: Target, unit: str) -> Iterator[Result]:
    status = systemd.status(unit)
    read_log = f"`journalctl -u {unit}` has its log"
    if not status.is_loaded:
        yield Result("error", f"{unit} does not exist", "repeat `decube install` or `decube join`")
        return
    if status.is_restarting or status.state == "failed":
        yield _describe_exit(unit, status, read_log)
    elif status.has_exited:
        yield Result("error", f"{unit} is stopped", f"systemctl start {unit}")
    elif not status.is_active:
        yield Result("warning", f"{unit} is {status.state}", f"wait for it; {read_log}")
    elif (release := _outdated_release(target, status.pid)) and unit != CONTAINERD_UNIT:
        restart = f"systemctl restart {unit}"
        if unit == UNITS["executor"]:
            restart = f"run `{restart}` while it has no jobs: they get only a minute to finish"
        yield Result("warning", f"{unit} still runs {release}", restart)
    elif release:
        restart = f"`systemctl restart {unit}` updates it, and containers continue"
        yield Result("ok", f"{unit} is running from {release}; {restart}")
    if not status.is_enabled:
        yield Result("warning", f"{unit} does not start at boot", f"systemctl enable {unit}")
    if status.needs_reload:
        remedy = f"systemctl daemon-reload && systemctl restart {unit}"
        yield Result("warning", f"the file of {unit} has changed since it was loaded", remedy)


def _describe_exit(unit: str, status: systemd.UnitStatus, read_log: str) -> Result:
    if unit == UPDATER_UNIT and status.is_restarting and status.exit_code == 0:
        return Result("ok", f"{unit} restarts, as it does after each plan")
    last_lines = " ".join(_last_error_lines(unit, status))
    message = f"{unit} exited with code {status.exit_code}: {last_lines}"
    remedy = f"fix that, and run `systemctl restart {unit}`; {read_log}"
    return Result("error", message.removesuffix(": "), remedy)


def _last_error_lines(unit: str, status: systemd.UnitStatus) -> list[str]:
    """Return the message and the hint with which a command has failed."""
    lines = systemd.journal(unit, since_s=status.started_at_s)
    starts = [index for index, line in enumerate(lines) if line.startswith("decube: ")]
    if not starts:
        return []
    first, *rest = lines[starts[-1] :]
    hints = [f"({line.strip()})" for line in rest if line.startswith(" ")]
    return [first.removeprefix("decube: "), *hints]


def _outdated_release(target: Target, pid: int) -> str:
    """Return the id of a process's release, unless that is the selected one."""
    current, running = current_release(target.layout), release_of_process(target.layout, pid)
    return "" if current is None or current.name == running else running


def check_container_runtime(target: Target) -> Iterator[Result]:
    """Run those preflight checks of the agent that start nothing."""
    if os.geteuid() != 0:
        yield Result("skipped", "only root can inspect cgroups and the container runtime")
        return
    socket = locate_containerd().socket
    if target.agent_data is None and shutil.which("containerd") and listener_pid(socket) is None:
        results = check_host_for_bundled_containerd(cni_plugin_directories())
    else:
        results = asyncio.run(check_runtime_config_and_host(socket))
    severity: Severity = "warning" if target.agent_data is None else "error"
    is_own = bool(target.installation and target.installation.containerd)
    problems = (
        Result(
            severity,
            f"pods cannot run: {result.name}: {result.finding}",
            "see machine/services" if is_own and len(results) == 1 else result.remedy,
        )
        for result in results
        if not result.is_met
    )
    fine = "cgroups, runtime and network tools are complete; `decube agent check` tries a pod"
    yield from ok_unless(problems, fine)
    for finding in check_shared_containerd_paths(target.layout) if is_own else ():
        yield Result("warning", finding.problem, finding.remedy)


def check_upgrade(target: Target) -> Iterator[Result]:
    """Report an upgrade that has not succeeded, and data that a rollback has set aside."""
    upgrade = read_upgrade(target.layout)
    if upgrade is not None and upgrade.outcome != "succeeded":
        severity: Severity = "error" if upgrade.outcome == "failed" else "warning"
        message = f"the change to {upgrade.target.id}: {upgrade.outcome or 'not finished'}"
        yield Result(severity, message, "`decube upgrade` shows its steps, and finishes it")
    for directory in sorted(target.layout.server_data.glob(f"{KEPT_DATA_PREFIX}*")):
        message = f"a rollback has left writes in {directory} that are not in the store"
        yield Result(
            "warning", message, "read them as `decube manual upgrade` shows, and delete it"
        )


def check_release_keys(target: Target) -> Iterator[Result]:
    """Say whether upgrades need a signature."""
    try:
        keys = read_release_keys(target.layout.release_keys)
    except Invalid as error:
        remedy = "correct the file; see `decube manual upgrade#signatures`"
        yield Result("error", f"no upgrade is possible: {error.message}", remedy)
        return
    if keys:
        yield Result("ok", f"upgrades are verified with the release keys {describe_keys(keys)}")
    else:
        # An example with `--release-key KEY` would be masked like a secret.
        how = "to require a signature, see `decube manual upgrade#signatures`"
        yield Result("ok", f"upgrades are not verified; {how}")


def _severity_below(value: int, warning: int, error: int) -> Severity:
    return "error" if value < error else "warning" if value < warning else "ok"


CHECKS: Final = (
    Check("machine/installation", check_installation),
    Check(
        "machine/configuration",
        check_configuration,
        lambda target: target.loaded or target.configuration_error,
    ),
    Check(
        "machine/data",
        check_server_data,
        lambda target: target.installation and not target.is_restricted,
    ),
    Check("machine/disk", check_disks),
    Check(
        "machine/volumes",
        check_disk_images,
        lambda target: target.may_run_pods and os.geteuid() == 0,
    ),
    Check("machine/memory", check_memory),
    Check("machine/clock", check_clock),
    Check("machine/services", check_services),
    Check("machine/containers", check_container_runtime, lambda target: target.may_run_pods),
    Check(
        "machine/upgrade",
        check_upgrade,
        lambda target: target.installation and not target.is_restricted,
    ),
    Check(
        "machine/release-keys",
        check_release_keys,
        lambda target: target.installation and not target.installation.command,
    ),
)
