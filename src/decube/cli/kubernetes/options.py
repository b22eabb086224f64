"""Options of the kubectl-like commands: the cluster, the namespace and the target objects.

Targets are written as in kubectl: `pods`, `pods web db`, `deploy/web svc/web`, `deploy,svc`, `all`.
"""

import sys
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, fields
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal, NamedTuple

from cyclopts import Parameter

from decube.cli.kubernetes.connection import NO_ORCHESTRATOR_HINT, find_client_config
from decube.cli.options import OUTPUT, TIMEOUT_DEFAULT, Address, Credentials, Server, Timeout
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.client.rest import DEFAULT_ADDRESS
from decube.kit.errors import Invalid, Unavailable

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ApiResource, ResourceMapper
    from decube.client.kubernetes.resource import Object

STRATEGIC_MERGE_PATCH = "application/strategic-merge-patch+json"
WideOutput = Annotated[Literal["table", "wide", "json", "yaml", "name"], OUTPUT]
Selector = Annotated[
    str,
    Parameter(name=["--selector", "-l"], help="By label: app=web,tier in (a,b),!old."),
    ALLOW_EMPTY,
]
AllNamespaces = Annotated[
    bool,
    Parameter(
        name=["--all-namespaces", "-A"],
        negative=(),
        help="Objects of all namespaces; --namespace then has no effect.",
    ),
]
GracePeriod = Annotated[
    int,
    Parameter(
        help="Seconds for pods to terminate. -1 is their own grace period; 0 removes them at once, "
        "without waiting for their containers."
    ),
]
Targets = Annotated[
    str,
    Parameter(
        help="TYPE, TYPE NAME... or TYPE/NAME...; several types are written as a,b.",
    ),
]


@dataclass(frozen=True)
class Session:
    """A Kubernetes client, and the namespace that the command applies to."""

    api: KubernetesClient
    namespace: str

    async def kinds(self) -> ResourceMapper:
        """Discover the server's resources."""
        from decube.client.kubernetes.discovery import discover_resources

        return await discover_resources(self.api)

    def namespace_of(self, kind: ApiResource) -> str:
        """Return the namespace for the objects of a kind; "" if it is cluster-scoped."""
        return self.namespace if kind.is_namespaced else ""

    async def resolve(self, target: Target, selector: str) -> tuple[str, list[str]]:
        """Return a target's namespace and names. Without names, it lists by label selector."""
        namespace = self.namespace_of(target.kind)
        if target.names:
            return namespace, target.names
        objects = await self.list_objects(target.kind, selector)
        return namespace, [obj["metadata"]["name"] for obj in objects]

    async def list_objects(self, kind: ApiResource, selector: str) -> list[Object]:
        """Return the objects of a kind that match a label selector."""
        query = {"labelSelector": selector} if selector else {}
        return (await self.api.list(kind.resource, query, self.namespace_of(kind)))[0]


@dataclass(frozen=True, kw_only=True)
class _ClusterOptions(Credentials):
    """Selects the cluster: by default from $KUBECONFIG, else the DeCube server."""

    namespace: Annotated[
        str,
        Parameter(
            name=["--namespace", "-n"], help="The namespace; usually your team's, or default."
        ),
        ALLOW_EMPTY,
    ] = ""
    kubeconfig: Annotated[
        Path | None,
        Parameter(
            help="A kubeconfig; by default $KUBECONFIG, else the DeCube server.", group="Connection"
        ),
    ] = None
    address: Address = DEFAULT_ADDRESS

    def request_timeout(self) -> Timeout:
        """Return the time limit of each request."""
        return TIMEOUT_DEFAULT

    def server(self) -> Server:
        """Return the options of the DeCube server."""
        credentials = {field.name: getattr(self, field.name) for field in fields(Credentials)}
        return Server(**credentials, address=self.address, timeout=self.request_timeout())

    def effective_namespace(self) -> str:
        """Return the namespace of objects that name none. Raises `DecubeError`."""
        return self.namespace or find_client_config(self.server(), self.kubeconfig).namespace

    def run[T](self, work: Callable[[Session], Awaitable[T]]) -> T:
        """Run a coroutine with a session, and return its result."""
        import asyncio

        from decube.client.kubernetes.client import KubernetesClient

        config = find_client_config(self.server(), self.kubeconfig)
        timeout_s = self.request_timeout().seconds

        async def main() -> T:
            warn_once = cache(_print_warning)
            api = KubernetesClient(
                config, timeout_s=timeout_s, repeats_writes=False, on_warning=warn_once
            )
            try:
                await api.select_ready_server()
                return await work(Session(api, self.namespace or config.namespace))
            except Unavailable as error:
                error.details = error.details or {"hint": NO_ORCHESTRATOR_HINT}
                raise
            finally:
                api.close()

        return asyncio.run(main())


def _print_warning(message: str) -> None:
    """Print a warning of the API server in kubectl's form."""
    from decube.cli.terminal.table import escape_controls

    print(f"Warning: {escape_controls(message)}", file=sys.stderr)


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class Cluster(_ClusterOptions):
    """Cluster options whose `--timeout` limits each request."""

    timeout: Annotated[Timeout, Parameter(group="Connection")] = TIMEOUT_DEFAULT

    def request_timeout(self) -> Timeout:
        """Return `--timeout`."""
        return self.timeout


@Parameter(name="*")
@dataclass(frozen=True, kw_only=True)
class WaitingCluster(_ClusterOptions):
    """Cluster options whose `--timeout` limits the whole wait."""

    timeout: Annotated[Timeout | None, Parameter(help="The maximum time to wait.")] = None

    def timeout_s(self, default_s: float) -> float:
        """Return `--timeout` in seconds, or the command's default."""
        return default_s if self.timeout is None else self.timeout.seconds


class Target(NamedTuple):
    """A resource and the names of its objects. No names means all objects."""

    kind: ApiResource
    names: list[str]


def parse_targets(kinds: ResourceMapper, arguments: Sequence[str]) -> list[Target]:
    """Parse the resource arguments of a command. Raises `Invalid` and `NotFound`."""
    if not arguments or not arguments[0].strip(","):
        raise Invalid(
            "name a resource type, like pods or deploy/web", hint="`all` shows the usual ones"
        )
    if not any("/" in argument for argument in arguments):
        matched = [kind for name in arguments[0].split(",") if name for kind in kinds.named(name)]
        return [Target(kind, list(arguments[1:])) for kind in dict.fromkeys(matched)]
    targets: dict[ApiResource, Target] = {}
    for argument in arguments:
        kind_name, slash, name = argument.partition("/")
        if not slash or not kind_name or not name or "/" in name:
            others = ", like the other arguments" if len(arguments) > 1 else ""
            raise Invalid(f'"{argument}" is not TYPE/NAME{others}')
        for kind in kinds.named(kind_name):
            targets.setdefault(kind, Target(kind, [])).names.append(name)
    return list(targets.values())


def parse_named_targets(kinds: ResourceMapper, arguments: Sequence[str]) -> list[Target]:
    """Parse resource arguments that must name objects. Raises `Invalid` and `NotFound`."""
    targets = parse_targets(kinds, arguments)
    for target in targets:
        if not target.names:
            raise Invalid(f"name at least one of the {target.kind.plural}")
    return targets


def parse_one_target(kinds: ResourceMapper, arguments: Sequence[str]) -> tuple[ApiResource, str]:
    """Return the kind and name of exactly one object. Raises `Invalid` and `NotFound`."""
    (kind, names), *others = parse_named_targets(kinds, arguments)
    if others or len(names) > 1:
        raise Invalid("name one object, like deploy/web")
    return kind, names[0]
