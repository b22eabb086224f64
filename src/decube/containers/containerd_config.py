"""The settings for a containerd that DeCube starts, for containerd 1.x and 2.x."""

from __future__ import annotations

import ctypes
import os
import re
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

PLUGINS: Final = tuple(map(Path, ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni")))
"""Where packages put the CNI plugins."""
IMAGE_OF_PODS: Final = "localhost/decube/pause:1"
"""DeCube adds it, so that pods need no registry."""
_PRIORITY: Final = Path("/proc/self/oom_score_adj")
_LOWEST_PRIORITY: Final = -1000
_REGISTRIES: Final = "/etc/containerd/certs.d"

_FIRST: Final = """\
version = 2
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{image}"
  restrict_oom_score_adj = {restricted}
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "{snapshotter}"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{registries}"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{plugins[0]}"
"""
_SECOND: Final = """\
version = 3
[plugins."io.containerd.cri.v1.images"]
  snapshotter = "{snapshotter}"
  [plugins."io.containerd.cri.v1.images".pinned_images]
    sandbox = "{image}"
  [plugins."io.containerd.cri.v1.images".registry]
    config_path = "{registries}"
[plugins."io.containerd.cri.v1.runtime"]
  restrict_oom_score_adj = {restricted}
  [plugins."io.containerd.cri.v1.runtime".cni]
"""
_SEVERAL_PLUGINS_SINCE: Final = (2, 1)


class Version(NamedTuple):
    """A version of containerd."""

    major: int
    minor: int


def version_in(text: str) -> Version:
    """Find the version in what containerd says about itself; an unknown one is the first."""
    found = re.search(r"\bv?(\d+)\.(\d+)\.\d", text)
    return Version(int(found[1]), int(found[2])) if found else Version(1, 0)


def settings_for(
    version: Version, plugins: Sequence[Path], *, is_restricted: bool, has_overlay: bool
) -> str:
    """Return the content of `config.toml`. `plugins` are the directories of the CNI plugins."""
    known = {
        "restricted": str(is_restricted).lower(),
        "snapshotter": "overlayfs" if has_overlay else "native",
        "registries": _REGISTRIES,
        "plugins": plugins,
        "image": IMAGE_OF_PODS,
    }
    if version.major < _SEVERAL_PLUGINS_SINCE[0]:
        return _FIRST.format(**known)
    names = ", ".join(f'"{one}"' for one in plugins)
    has_several = version >= _SEVERAL_PLUGINS_SINCE
    end = f"    bin_dirs = [{names}]\n" if has_several else f'    bin_dir = "{plugins[0]}"\n'
    return _SECOND.format(**known) + end


def cgroup_parent(settings: Mapping[str, Any], handler: str) -> str:
    """Return the cgroup for the pods of a runtime with these settings, "" for its own choice.

    With systemd's cgroups, which most guides to Kubernetes turn on, no pod starts without a slice.
    """
    own = settings.get("containerd") or {}
    runtime = (own.get("runtimes") or {}).get(handler or own.get("defaultRuntimeName")) or {}
    return "decube.slice" if (runtime.get("options") or {}).get("SystemdCgroup") else ""


def can_raise_priority() -> bool:
    """Return whether this machine lets a process survive a lack of memory longer than others.

    The runtime wants that for each pod. Many virtual machines and containers forbid it to root.
    """
    with suppress(OSError, ValueError):
        own = int(_PRIORITY.read_text())
        if own > _LOWEST_PRIORITY:
            _PRIORITY.write_text(str(own - 1))
            _PRIORITY.write_text(str(own))
        return True
    return False


# MERGED Finds out whether images can share their files on a machine.

_SYSTEM: Final = ctypes.CDLL(None, use_errno=True)
_DETACH: Final = 2


def has_overlay(directory: Path) -> bool:
    """Return whether the file system of a directory can be a layer of another one.

    It cannot in most containers. Then the runtime has to copy each image for each container.
    """
    with tempfile.TemporaryDirectory(dir=directory) as own:
        parts = [Path(own, name) for name in ("lower", "upper", "work", "merged")]
        for part in parts:
            part.mkdir()
        lower, upper, work, merged = map(os.fsencode, parts)
        options = b"lowerdir=%s,upperdir=%s,workdir=%s" % (lower, upper, work)
        if _SYSTEM.mount(b"overlay", merged, b"overlay", 0, options):
            return False
        _SYSTEM.umount2(merged, _DETACH)
        return True
