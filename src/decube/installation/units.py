"""Renders the systemd units of an installation.

They name the link `current`, never a release, and contain no secrets. The server's unit is derived
from `decube.service`, which is also the unit for installations by hand in `deploy/systemd`.
"""

from __future__ import annotations

import os
from importlib import resources
from typing import TYPE_CHECKING, Final

from decube.cri.containerd_config import ENVIRONMENT
from decube.installation.layout import JOB_USER
from decube.installation.server_list import SERVER_STATE_FILE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping
    from pathlib import Path

    from decube.installation.layout import Installation, Layout

HEADER: Final = "# Written by DeCube, which replaces this file. Use `systemctl edit` for changes.\n"
_SYSTEM_PATH: Final = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
_CLIENT_UNIT: Final = """\
[Unit]
Description={description}
Wants=network-online.target
After=network-online.target{after}
{mounts}
# What makes it exit, such as a missing server or runtime, can outlast any number of restarts.
StartLimitIntervalSec=0

[Service]
ExecStart={command}
EnvironmentFile=-{environment}
Restart=always
RestartSec=3s
{settings}
[Install]
WantedBy=multi-user.target
"""
_AGENT_SETTINGS: Final = """\
# There is no sandbox: the agent mounts volumes and configures the network of the machine.
LimitNOFILE=65536
OOMScoreAdjust=-999
# Its standby serves DNS to the pods until the next agent runs.
KillMode=process
# While it has fenced pods, it asks for a watchdog.
NotifyAccess=main
WatchdogSignal=SIGKILL
"""
_EXECUTOR_SETTINGS: Final = """\
# The supervisor and its jobs outlive a restart, and a job that is killed for its memory.
KillMode=process
OOMPolicy=continue
# Longer than the time that jobs have to finish.
TimeoutStopSec=90s
TasksMax=infinity
# It reports its registration.
NotifyAccess=main
"""
_UPDATER_SETTINGS: Final = """\
# A release from before the updater rejects this command.
RestartPreventExitStatus=2
"""
_CONTAINERD_UNIT: Final = """\
[Unit]
Description=DeCube container runtime
After=network.target local-fs.target
{mounts}
StartLimitIntervalSec=0

[Service]
Type=notify
Environment={path}
Environment={defaults}
# HTTPS_PROXY and NO_PROXY, for registries.
EnvironmentFile=-{environment}
ExecStartPre=-/sbin/modprobe overlay
ExecStart={command}
Restart=always
RestartSec=3s
# Containers outlive a restart.
KillMode=process
OOMPolicy=continue
Delegate=yes
TasksMax=infinity
LimitNPROC=infinity
LimitNOFILE=1048576
OOMScoreAdjust=-999

[Install]
WantedBy=multi-user.target
"""


def is_written_by_decube(file: Path) -> bool:
    """Return whether a file exists, and was not written by hand."""
    try:
        return file.read_bytes().startswith(HEADER.encode())
    except OSError:
        return False


def server_identity(installation: Installation) -> dict[str, str]:
    """Return the settings that differ between servers, and so are not in their shared file."""
    identity = {"node.id": installation.name, "node.advertise_host": installation.host}
    return identity | ({"node.public_ip": installation.public_ip} if installation.public_ip else {})


def render_server_unit(
    layout: Layout,
    installation: Installation,
    writable: Collection[Path] = (),
    earlier: Iterable[Path] = (),
    *,
    has_old_names: bool = False,
) -> str:
    """Return the server's unit.

    Besides its data directory, it may write to `writable`, and to those of `earlier` that exist.
    With `has_old_names`, it first rewrites them in the settings; see `old_settings`.
    """
    command = [layout.program(installation), "up", "--config", layout.settings]
    for key, value in server_identity(installation).items():
        command += ["--set", f"{key}={value}"]
    start = [f"ExecStart={_command_line(command)}"]
    if has_old_names:
        # "+" runs it as root. With "-", a failure leaves it to the server to name the old keys.
        rewrite = _command_line([layout.program(installation), "upgrade", "--rewrite-settings"])
        start.insert(0, f"ExecStartPre=-+{rewrite}")
    paths = [f"ReadWritePaths={_quote(path)}" for path in (layout.server_data, *writable)]
    paths += [f"ReadWritePaths=-{_quote(path)}" for path in earlier]
    paths += [
        "# `decube backups location set` can choose a directory there that this user may write.",
        "ReadWritePaths=-/mnt -/media -/srv -/var/backups",
    ]
    # Folders in a shared directory pass on its group, by their setgid bit.
    setgid = {"RestrictSUIDSGID": ["RestrictSUIDSGID=no"]} if writable else {}
    template = resources.files(__package__).joinpath("decube.service").read_text()
    return HEADER + _replace_settings(
        template[template.index("[Unit]") :],
        {
            "Description": [
                "Description=DeCube server",
                _require_mounts(layout.server_data),
                "# Without its data, the server would start an empty cluster.",
                f"AssertPathExists={layout.server_data / SERVER_STATE_FILE}",
            ],
            "ExecStart": start,
            "StateDirectory": [
                "# StateDirectory= could give the agent's volumes to the server's user.",
                *paths,
                f"InaccessiblePaths=-{_quote(layout.agent_data)}",
            ],
            "StateDirectoryMode": [],
            **setgid,
        },
    )


def render_agent_unit(layout: Layout, installation: Installation) -> str:
    """Return the agent's unit."""
    command = [layout.program(installation), "agent", "--name", installation.name]
    command += ["--ip", installation.node_ip] if installation.node_ip else []
    command += ["--public-ip", installation.public_ip] if installation.public_ip else []
    command += ["--data-dir", layout.agent_data, "--kubeconfig", layout.agent_kubeconfig]
    return HEADER + _CLIENT_UNIT.format(
        description="DeCube node agent",
        after=" decube-containerd.service containerd.service",
        mounts=_require_mounts(layout.agent_data, layout.volumes),
        command=_command_line(command),
        environment=layout.environment,
        settings=_AGENT_SETTINGS,
    )


def render_executor_unit(layout: Layout, installation: Installation) -> str:
    """Return the executor's unit."""
    command = [layout.program(installation), "executor", "start", "--name", installation.name]
    command += ["--user", JOB_USER, "--data-dir", layout.executor_runs]
    command += ["--server", ",".join(installation.rest_urls), "--cacert", layout.executor_ca]
    command += ["--token-file", layout.executor_token]
    return HEADER + _CLIENT_UNIT.format(
        description="DeCube executor of jobs",
        after="",
        mounts=_require_mounts(layout.executor_data),
        command=_command_line(command),
        environment=layout.environment,
        settings=_EXECUTOR_SETTINGS,
    )


def render_updater_unit(layout: Layout, installation: Installation) -> str:
    """Return the updater's unit."""
    return HEADER + _CLIENT_UNIT.format(
        description="DeCube updater, for upgrades and reboots of all machines",
        after="",
        mounts=_require_mounts(layout.updater_data),
        command=_command_line([layout.program(installation), "upgrade", "--updater"]),
        environment=layout.environment,
        settings=_UPDATER_SETTINGS,
    )


def render_containerd_unit(layout: Layout, containerd: Path) -> str:
    """Return the unit of the program `containerd`, next to which are its shim and runc."""
    return HEADER + _CONTAINERD_UNIT.format(
        mounts=_require_mounts(layout.containerd_paths().root),
        defaults=" ".join(f"{name}={value}" for name, value in ENVIRONMENT.items()),
        path=_quote(f"PATH={containerd.parent}{os.pathsep}{_SYSTEM_PATH}"),
        environment=layout.environment,
        command=_command_line([containerd, "--config", layout.containerd_settings]),
    )


def _require_mounts(*directories: Path) -> str:
    """Return the setting that waits for disks, which the boot does not if they have `nofail`."""
    return "RequiresMountsFor=" + " ".join(_quote(path.resolve()) for path in directories)


def _replace_settings(unit: str, replacements: Mapping[str, list[str]]) -> str:
    lines = (replacements.get(line.partition("=")[0], [line]) for line in unit.splitlines())
    return "".join(f"{line}\n" for group in lines for line in group)


def _command_line(arguments: Iterable[object]) -> str:
    return " ".join(_quote(argument).replace("$", "$$") for argument in arguments)


def _quote(value: object) -> str:
    """Return a value as one word of a unit, as systemd.syntax(7) describes."""
    text = str(value).replace("%", "%%")
    if not any(char.isspace() or char in "\\\"'" for char in text):
        return text
    return '"' + text.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n") + '"'
