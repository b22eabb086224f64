"""`decube __envtest PROGRAM FLAG...`, which the scripts of `decube dev envtest-assets` run."""

from collections.abc import Sequence

from decube.cli.terminal.errors import report
from decube.daemon.envtest.flags import Flags
from decube.kit.errors import Invalid


def run_stand_in(arguments: Sequence[str]) -> int:
    """Be `etcd` or `kube-apiserver` until a signal. Raises `DecubeError`."""
    match arguments:
        case ["etcd", *flags]:
            from decube.daemon.envtest.etcd import run_etcd

            run_etcd(Flags(flags), report)
        case ["kube-apiserver", *flags]:
            from decube.daemon.envtest.kube_apiserver import run_kube_apiserver

            run_kube_apiserver(Flags(flags), report)
        case _:
            raise Invalid("there are stand-ins for etcd and kube-apiserver")
    return 0
