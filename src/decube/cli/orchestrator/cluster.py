"""The cluster that a command calls, and its namespace."""

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, TypeVar

from cyclopts import Parameter

from decube.cli.options import OUTPUT, TIMEOUT_DEFAULT, Address, Credentials, Node, Timeout
from decube.cli.orchestrator.access import find_access
from decube.client.rest import DEFAULT_ADDRESS

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.client.kubernetes.kubeconfig import ClientConfig

T = TypeVar("T")
WideOutput = Annotated[Literal["table", "wide", "json", "yaml", "name"], OUTPUT]
Selector = Annotated[
    str, Parameter(name=["--selector", "-l"], help="By label: app=web,tier in (a,b),!old.")
]
AllNamespaces = Annotated[
    bool,
    Parameter(
        name=["--all-namespaces", "-A"],
        negative=(),
        help="Objects of all namespaces; --namespace then has no effect.",
    ),
]


@dataclass(frozen=True)
class Session:
    """A client of a cluster, and the namespace that is meant."""

    api: "KubernetesClient"
    namespace: str

    async def kinds(self) -> "ResourceMapper":
        """Return the kinds of the server."""
        from decube.client.kubernetes.discovery import discover_resources

        return await discover_resources(self.api)


@dataclass(frozen=True, kw_only=True)
class _Place(Credentials):
    """The cluster: by default that of $KUBECONFIG, else that of the DeCube server."""

    namespace: Annotated[
        str, Parameter(name=["--namespace", "-n"], help="The namespace; usually default.")
    ] = ""
    kubeconfig: Annotated[
        Path | None,
        Parameter(
            help="The file of a cluster; by default $KUBECONFIG, else the DeCube server.",
            group="Connection",
        ),
    ] = None
    address: Address = DEFAULT_ADDRESS

    def access(self) -> "ClientConfig":
        """Return the address of the API, and the credentials. Raises `DecubeError`."""
        node = Node(
            cacert=self.cacert,
            cert=self.cert,
            key_file=self.key_file,
            token_file=self.token_file,
            address=self.address,
        )
        return find_access(node, self.kubeconfig)

    def call(self, work: Callable[[Session], Awaitable[T]], request_s: float) -> T:
        """Run a coroutine with a session, and return its result."""
        from decube.client.kubernetes.client import KubernetesClient

        access = self.access()

        async def main() -> T:
            api = KubernetesClient(access, timeout_s=request_s)
            try:
                return await work(Session(api, self.namespace or access.namespace))
            finally:
                api.close()

        return asyncio.run(main())


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Cluster(_Place):
    """The cluster, for commands that do not wait."""

    timeout: Annotated[Timeout, Parameter(group="Connection")] = TIMEOUT_DEFAULT

    def run(self, work: Callable[[Session], Awaitable[T]]) -> T:
        """Run a coroutine with a session, and return its result."""
        return self.call(work, self.timeout.seconds)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class WaitingCluster(_Place):
    """The cluster, for commands that wait until something has happened."""

    timeout: Annotated[Timeout | None, Parameter(help="The time to wait at most.")] = None

    def run(self, work: Callable[[Session], Awaitable[T]]) -> T:
        """Run a coroutine with a session, and return its result."""
        return self.call(work, TIMEOUT_DEFAULT.seconds)

    def limit_s(self, usual_s: float) -> float:
        """Return the time to wait, by default the usual one."""
        return usual_s if self.timeout is None else self.timeout.seconds
