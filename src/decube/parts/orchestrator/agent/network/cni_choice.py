"""Who provides the pod network: the agent, or a third-party CNI plugin that the operator chose.

Podman, nerdctl and CRI-O leave CNI files on a machine, so a file is no choice. Only a node of an
earlier release, which had no option, keeps the plugin that its runtime uses. The choice is saved in
the agent's data directory.
"""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING, Final, get_args

import structlog

from decube.containers.containerd_paths import MACHINE_PATHS, OWN_PATHS
from decube.kit.errors import Internal, system_reason
from decube.kit.files import replace_file
from decube.parts.orchestrator.agent.cluster_networks import NETWORKS_FILE
from decube.parts.orchestrator.agent.network.cni_config import (
    CniPaths,
    find_third_party_config,
    list_cni_configs,
)
from decube.parts.orchestrator.agent.options import CniChoice
from decube.parts.orchestrator.agent.volumes.pod_directories import list_pod_directories

if TYPE_CHECKING:
    from pathlib import Path

_CHOICE_FILE: Final = "cni"
_log = structlog.get_logger("decube.agent")


def read_cni_choice(paths: CniPaths) -> CniChoice:
    """Return the choice of a node; for a machine that is none yet, the default."""
    data = paths.data_directory
    with suppress(OSError, ValueError):
        saved = (data / _CHOICE_FILE).read_text().strip()
        for choice in get_args(CniChoice):
            if choice == saved:
                return choice  # type: ignore[no-any-return]
    with suppress(OSError):
        is_node = (data / NETWORKS_FILE).exists() or any(list_pod_directories(data))
        if is_node and find_third_party_config(paths.config_directory):
            return "external"
    return "decube"


def apply_cni_choice(paths: CniPaths, given: CniChoice | None) -> CniChoice:
    """Save and return the choice, before the agent saves anything else. Raises `Internal`."""
    previous = read_cni_choice(paths)
    choice = given or previous
    try:
        if choice != "decube" and previous == "decube":
            paths.config_file.unlink(missing_ok=True)  # The runtime could prefer it.
        if choice == "decube" and previous != "decube":
            _remove_copies(paths.config_directory)
        replace_file(paths.data_directory / _CHOICE_FILE, f"{choice}\n".encode())
    except OSError as error:
        if choice != previous:  # Otherwise the agent must start on a full disk, too.
            raise Internal(f"cannot save --cni {choice}: {system_reason(error)}") from error
    if choice != "decube":
        _log.info("a third-party CNI plugin provides the pod network")
    return choice


def forget_cni_choice(paths: CniPaths) -> None:
    """Let a machine that is no node any more start with the default again."""
    if read_cni_choice(paths) != "decube":
        _remove_copies(paths.config_directory)
    (paths.data_directory / _CHOICE_FILE).unlink(missing_ok=True)


def _remove_copies(directory: Path) -> None:
    for copy in list_cni_configs(directory) if directory == OWN_PATHS.cni else ():
        copy.unlink()


def copy_third_party_configs(target: Path, source: Path = MACHINE_PATHS.cni) -> None:
    """Give DeCube's own containerd the files that plugins write to the usual directory.

    They are copies, because containerd does not notice a change behind a link. Raises `OSError`.
    """
    contents = {file.name: file.read_bytes() for file in list_cni_configs(source)}
    target.mkdir(parents=True, exist_ok=True)
    for name, content in contents.items():
        if not (target / name).exists() or (target / name).read_bytes() != content:
            replace_file(target / name, content, mode=0o600)
    for copy in list_cni_configs(target):
        if copy.name not in contents:
            copy.unlink()
