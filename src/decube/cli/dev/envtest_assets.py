"""Writes the directory for `KUBEBUILDER_ASSETS`: scripts that start DeCube's stand-ins.

envtest runs each program with `--help` before it starts it. The scripts respond to that themselves,
which saves two starts of Python.
"""

import os
import shlex
import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Final

from decube.kit.banner import own_program
from decube.kit.errors import AlreadyExists, Denied, system_reason
from decube.kit.files import replace_file
from decube.kit.release import user_environment
from decube.kit.version import product_version
from decube.kube.version import GIT_VERSION

_HEADER: Final = "#!/bin/sh\n# Written by `decube dev envtest-assets`.\n"
_ETCD_HELP: Final = """\
DeCube's stand-in for etcd. Other flags than these are accepted with a warning.

  --advertise-client-urls URLS
  --data-dir DIRECTORY        the data is in memory if envtest has made the directory
  --listen-client-urls URL    without TLS
  --name NAME"""
# envtest looks for `--insecure-port` here, and passes it if it is listed.
_API_SERVER_HELP: Final = """\
DeCube's stand-in for kube-apiserver. Other flags than these are accepted with a warning.

  --advertise-address IP
  --anonymous-auth=BOOLEAN
  --api-audiences AUDIENCES
  --authentication-config FILE
  --authorization-mode MODES    AlwaysAllow, Node, RBAC
  --bind-address IP
  --cert-dir DIRECTORY          must have apiserver.crt and apiserver.key
  --client-ca-file FILE
  --controllers NAMES           as kube-controller-manager's: *, NAME, -NAME
  --disable-admission-plugins NAMES
  --enable-admission-plugins NAMES
  --etcd-servers URL            DeCube's stand-in for etcd
  --secure-port PORT
  --service-account-issuer URL
  --service-account-signing-key-file FILE
  --service-cluster-ip-range CIDRS
  --tls-cert-file FILE
  --tls-private-key-file FILE
  --token-auth-file FILE"""
_NO_KUBECTL: Final = (
    "kubectl was not on PATH: install it, then run `decube dev envtest-assets` again"
)


def write_envtest_assets(directory: Path, controllers: Sequence[str]) -> None:
    """Write `etcd`, `kube-apiserver` and `kubectl`; a real kubectl stays. Raises `DecubeError`."""
    selection = [f"--controllers={','.join(controllers)}"] if controllers else []
    scripts = {
        "etcd": _stand_in_script(["etcd"], _ETCD_HELP, f"DeCube {product_version()}"),
        "kube-apiserver": _stand_in_script(
            ["kube-apiserver", *selection], _API_SERVER_HELP, f"Kubernetes {GIT_VERSION}"
        ),
    }
    try:
        for name in scripts:
            if _is_other_program(directory / name):
                raise AlreadyExists(
                    f"{directory / name} is another program, which would be overwritten",
                    hint="choose a new directory",
                )
        if not _is_other_program(directory / "kubectl"):
            scripts["kubectl"] = _kubectl_script()
        directory.mkdir(parents=True, exist_ok=True)
        for name, script in scripts.items():
            replace_file(directory / name, os.fsencode(_HEADER + script), mode=0o755)
    except OSError as error:
        raise Denied(f"cannot write to {directory}: {system_reason(error)}") from error


def _stand_in_script(arguments: Sequence[str], help_text: str, version: str) -> str:
    return f"""\
case $1 in
-h | --help) echo {shlex.quote(help_text)} ;;
--version) echo {shlex.quote(version)} ;;
*) exec {shlex.join([str(own_program()), "__envtest", *arguments])} "$@" ;;
esac
"""


def _kubectl_script() -> str:
    """Return a script that runs the first real kubectl on `PATH`."""
    for directory in os.get_exec_path(user_environment()):
        found = shutil.which("kubectl", path=directory)
        if found is not None and _is_other_program(Path(found)):
            return f'exec {shlex.quote(str(Path(found).absolute()))} "$@"\n'
    return f"echo {shlex.quote(_NO_KUBECTL)} >&2\nexit 127\n"


def _is_other_program(file: Path) -> bool:
    """Return whether a file exists, and is not one of these scripts. Raises `OSError`."""
    try:
        with file.open("rb") as content:
            return content.read(len(_HEADER)) != _HEADER.encode()
    except FileNotFoundError:
        return False
