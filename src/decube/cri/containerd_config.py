"""Generates `config.toml` for a containerd 1.x or 2.x that DeCube starts itself."""

from __future__ import annotations

import os
import re
import tempfile
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.cri.containerd_paths import MACHINE_PATHS, ContainerdPaths
from decube.kit.process.libc import LIBC

if TYPE_CHECKING:
    from collections.abc import Sequence

CNI_PLUGIN_DIRECTORIES: Final = tuple(
    map(Path, ("/opt/cni/bin", "/usr/lib/cni", "/usr/libexec/cni"))
)
"""The directories in which packages install the CNI plugins."""
PAUSE_IMAGE: Final = "localhost/decube/pause:1"
"""The built-in sandbox image, so that pods start without a registry."""
ENVIRONMENT: Final = {"GOGC": "50"}
"""Defaults of containerd's variables. Go would let its heap grow to twice the live data."""
_OOM_SCORE_ADJ: Final = Path("/proc/self/oom_score_adj")
_OOM_SCORE_ADJ_MIN: Final = -1000
REGISTRY_CONFIG_PATH: Final = "/etc/containerd/certs.d"

_TEMPLATE_1X: Final = """\
version = 2
{paths}\
[plugins."io.containerd.grpc.v1.cri"]
  sandbox_image = "{image}"
  restrict_oom_score_adj = {restricted}
{cdi}\
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "{snapshotter}"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{registries}"
  [plugins."io.containerd.grpc.v1.cri".cni]
    conf_dir = "{cni}"
    bin_dir = "{plugins[0]}"
"""
_TEMPLATE_2X: Final = """\
version = 3
{paths}\
[plugins."io.containerd.cri.v1.images"]
  snapshotter = "{snapshotter}"
  [plugins."io.containerd.cri.v1.images".pinned_images]
    sandbox = "{image}"
  [plugins."io.containerd.cri.v1.images".registry]
    config_path = "{registries}"
[plugins."io.containerd.cri.v1.runtime"]
  restrict_oom_score_adj = {restricted}
  [plugins."io.containerd.cri.v1.runtime".cni]
    conf_dir = "{cni}"
"""
_TEMPLATE_PATHS: Final = """\
root = "{0.root}"
state = "{0.state}"
[grpc]
  address = "{0.socket}"
[plugins."io.containerd.internal.v1.opt"]
  path = "{0.root}/opt"
[plugins."io.containerd.nri.v1.nri"]
  socket_path = "{0.state}/nri.sock"
"""
_TEMPLATE_NVIDIA: Final = """\
[plugins."io.containerd.cri.v1.runtime".containerd.runtimes.nvidia]
  runtime_type = "io.containerd.runc.v2"
  [plugins."io.containerd.cri.v1.runtime".containerd.runtimes.nvidia.options]
    BinaryName = "{program}"
"""
_BIN_DIRS_SINCE: Final = (2, 1)
_CDI_SINCE: Final = (1, 7)
"""From 2.0 on, CDI is on by default."""
_MNT_DETACH: Final = 2


class ContainerdVersion(NamedTuple):
    """A version of containerd."""

    major: int
    minor: int


def parse_version(output: str) -> ContainerdVersion:
    """Parse the version in the output of `containerd --version`; 1.0 if there is none."""
    match = re.search(r"\bv?(\d+)\.(\d+)\.\d", output)
    return ContainerdVersion(int(match[1]), int(match[2])) if match else ContainerdVersion(1, 0)


def render_config(
    version: ContainerdVersion,
    plugins: Sequence[Path],
    paths: ContainerdPaths = MACHINE_PATHS,
    *,
    is_restricted: bool,
    has_overlay: bool,
) -> str:
    """Return the content of `config.toml`. `plugins` are the directories of the CNI plugins."""
    values: dict[str, Any] = {
        "paths": "" if paths == MACHINE_PATHS else _TEMPLATE_PATHS.format(paths),
        "cni": paths.cni,
        "restricted": str(is_restricted).lower(),
        "snapshotter": "overlayfs" if has_overlay else "native",
        "registries": REGISTRY_CONFIG_PATH,
        "plugins": plugins,
        "image": PAUSE_IMAGE,
        "cdi": "  enable_cdi = true\n" if version >= _CDI_SINCE else "",
    }
    if version.major < _BIN_DIRS_SINCE[0]:
        return _TEMPLATE_1X.format(**values)
    names = ", ".join(f'"{directory}"' for directory in plugins)
    has_bin_dirs = version >= _BIN_DIRS_SINCE
    cni_line = f"    bin_dirs = [{names}]\n" if has_bin_dirs else f'    bin_dir = "{plugins[0]}"\n'
    return _TEMPLATE_2X.format(**values) + cni_line


def render_nvidia_runtime(program: str) -> str:
    """Return the settings of containerd 2 for the handler `nvidia` of RuntimeClasses, as in k3s."""
    return _TEMPLATE_NVIDIA.format(program=program)


def render_imports(directory: Path) -> str:
    """Return a first line of `config.toml`, with which the files of a directory add to it."""
    return f'imports = ["{directory}/*.toml"]\n'


def can_lower_oom_score() -> bool:
    """Return whether this process may lower its `oom_score_adj`.

    The runtime does that for every sandbox. Many VMs and containers deny it even to root.
    """
    with suppress(OSError, ValueError):
        score = int(_OOM_SCORE_ADJ.read_text())
        if score > _OOM_SCORE_ADJ_MIN:
            _OOM_SCORE_ADJ.write_text(str(score - 1))
            _OOM_SCORE_ADJ.write_text(str(score))
        return True
    return False


def supports_overlayfs(directory: Path) -> bool:
    """Return whether overlayfs can be mounted on the filesystem of a directory.

    In most containers it cannot, and the runtime must copy the image for each container.
    """
    with tempfile.TemporaryDirectory(dir=directory) as scratch:
        paths = [Path(scratch, name) for name in ("lower", "upper", "work", "merged")]
        for path in paths:
            path.mkdir()
        lower, upper, work, merged = map(os.fsencode, paths)
        options = b"lowerdir=%s,upperdir=%s,workdir=%s" % (lower, upper, work)
        if LIBC.mount(b"overlay", merged, b"overlay", 0, options):
            return False
        LIBC.umount2(merged, _MNT_DETACH)
        return True
