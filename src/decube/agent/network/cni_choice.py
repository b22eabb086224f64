"""Who provides the pod network: the agent, or a third-party CNI plugin that the operator chose.

Without `--cni`, a plugin's file at the node's first start is the choice, as in earlier releases.
The files that Podman, nerdctl, CRI-O and containerd leave are none, unless a node of such a release
already uses one. The choice is saved in the agent's data directory.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Final, get_args

import structlog

from decube.agent.cluster_networks import NETWORKS_FILE
from decube.agent.network.cni_config import CniPaths, find_third_party_config, list_cni_configs
from decube.agent.options import CniChoice
from decube.agent.volumes.pod_directories import list_pod_directories
from decube.cri.containerd_paths import MACHINE_PATHS, OWN_PATHS
from decube.kit.errors import Internal, system_reason
from decube.kit.files import replace_file
from decube.kit.presence import path_exists

if TYPE_CHECKING:
    from pathlib import Path

_CHOICE_FILE: Final = "cni"
_FILE_OF_AN_ENGINE: Final = re.compile("podman|nerdctl|crio|containerd-net|loopback")
_log = structlog.get_logger("decube.agent")


def read_cni_choice(paths: CniPaths) -> CniChoice:
    """Return the choice of a node; for a machine that is none yet, what its files imply."""
    data = paths.data_directory
    with suppress(OSError, ValueError):
        saved = (data / _CHOICE_FILE).read_text().strip()
        for choice in get_args(CniChoice):
            if choice == saved:
                return choice  # type: ignore[no-any-return]
    with suppress(OSError):
        is_node = path_exists(data / NETWORKS_FILE) or any(list_pod_directories(data))
        if is_node and find_third_party_config(paths.config_directory):
            return "external"
        # Plugins write to the usual directory, also if the runtime is DeCube's own containerd.
        is_own = paths.config_directory == OWN_PATHS.cni
        file = find_third_party_config(MACHINE_PATHS.cni if is_own else paths.config_directory)
        if not is_node and file and not _FILE_OF_AN_ENGINE.search(file.name):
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
        if not path_exists(target / name) or (target / name).read_bytes() != content:
            replace_file(target / name, content, mode=0o600)
    for copy in list_cni_configs(target):
        if copy.name not in contents:
            copy.unlink()
