"""The options that select the clusters and namespaces of a migration or an export."""

import re
import shlex
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

from cyclopts import Parameter

from decube.cli.kubernetes.connection import find_client_config
from decube.cli.kubernetes.options import Cluster
from decube.cli.options import Timeout
from decube.client.rest import DEFAULT_ADDRESS
from decube.kit.durations import Duration
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from decube.client.kubernetes.kubeconfig import ClientConfig

INCOMPLETE: Final = 1
"""The exit code if some objects could not be read, written or started."""
_TIMEOUT: Final = Duration.of_seconds(60)
"""A page of a list can have 500 large objects."""
Namespaces = Annotated[
    tuple[str, ...],
    Parameter(
        name=["--namespace", "-n"],
        negative=(),
        help="Only this namespace, and the cluster-scoped objects that it needs. Can be repeated.",
    ),
]


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class WholeCluster(Cluster):
    """Selects a cluster, but no namespace."""

    namespace: Annotated[str, Parameter(parse=False)] = ""
    timeout: Annotated[Timeout, Parameter(group="Connection")] = _TIMEOUT

    def client_config(self) -> ClientConfig:
        """Return the server and credentials. Raises `DecubeError`."""
        return find_client_config(self.server(), self.kubeconfig)

    def as_arguments(self) -> str:
        """Return the options with which a printed command reaches the same cluster."""
        if self.kubeconfig:
            return f" --kubeconfig {shlex.quote(str(self.kubeconfig))}"
        return "" if self.address == DEFAULT_ADDRESS else f" --address {shlex.quote(self.address)}"


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Source:
    """The cluster that is copied."""

    file: Annotated[Path, Parameter(name="--from", help="The kubeconfig of the source.")]
    context: Annotated[
        str, Parameter(name="--from-context", help="Its context; by default the current one.")
    ] = ""

    def client_config(self) -> ClientConfig:
        """Return the server and credentials. Raises `Invalid`."""
        from decube.client.kubernetes.kubeconfig import load_client_config

        return load_client_config(self.file, self.context, purpose="command")

    def kubectl(self) -> list[str]:
        """Return the start of a kubectl command for the source."""
        context = ["--context", self.context] if self.context else []
        return ["kubectl", "--kubeconfig", str(self.file), *context]


def parse_namespaces(arguments: tuple[str, ...]) -> list[str]:
    """Return the names in `--namespace a,b`, each once. Raises `Invalid`."""
    names = [name for argument in arguments for name in argument.split(",")]
    for name in names:
        if not re.fullmatch(r"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?", name):
            raise Invalid(f'"{name}" is not the name of a namespace', field="namespace")
    return list(dict.fromkeys(names))
