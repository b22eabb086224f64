"""Looks names up in the Kubernetes API of the server that decides on access.

It never uses `$KUBECONFIG` for that, which can name another cluster. The commands for objects do,
so those about identities warn if it has other credentials.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final
from urllib.parse import quote

from decube.cli.options import Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.table import escape_controls
from decube.kit.errors import DecubeError, NotFound

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient
    from decube.client.kubernetes.discovery import ResourceMapper
    from decube.client.kubernetes.kubeconfig import ClientConfig

_REVIEW_TIMEOUT_S: Final = 2.0


def read_resources(server: Server) -> ResourceMapper:
    """Return the resources that the server has. Raises `DecubeError`."""
    from decube.client.kubernetes.discovery import discover_resources

    return _read(server, discover_resources)


def is_namespace_missing(server: Server, namespace: str) -> bool:
    """Return whether a namespace is known to be absent; False without the API or permission."""

    async def is_missing(api: KubernetesClient) -> bool:
        try:
            await api.call("GET", f"/api/v1/namespaces/{quote(namespace, safe='')}")
        except NotFound:
            return True
        return False

    try:
        return _read(server, is_missing)
    except DecubeError:
        return False


def warn_about_kubeconfig(server: Server) -> None:
    """Warn if `$KUBECONFIG` makes kubectl or our commands act as another user or elsewhere."""
    from decube.cli.kubernetes.connection import ADMINISTRATOR
    from decube.cli.kubernetes.kubeconfig_variable import (
        choose_kubeconfigs,
        kubeconfigs_from_environment,
    )

    if not (paths := kubeconfigs_from_environment(server)):
        return
    from decube.client.kubernetes.kubeconfig import load_client_config

    programs = "`decube get`, `apply` and kubectl use"
    try:
        if not choose_kubeconfigs(server).paths:
            programs = "kubectl uses"
        config = load_client_config(paths, purpose="command")
        if config.token and config.token == server.client().token:
            return
        if config.credentials and config.credentials.runs_program:  # which could open a browser
            user = "the user of a credential plugin"
        else:
            user = _run(config, lambda api: api.read_user_name(), _REVIEW_TIMEOUT_S)
        if user == ADMINISTRATOR and _is_owner_of_cluster(server, paths):
            return
        effect = f"there you are {escape_controls(user)} at {config.destination.address}"
    except DecubeError as error:
        effect = error.message
    report(
        f"warning: {programs} KUBECONFIG instead; {effect}",
        'unset KUBECONFIG, or switch it to your login with `eval "$(decube kubeconfig)"`',
    )


def _is_owner_of_cluster(server: Server, paths: str) -> bool:
    from decube.cli.kubernetes.connection import connect, has_ca_in_first

    with suppress(DecubeError):
        connection = connect(server)
        return connection.owner_file is not None and has_ca_in_first(paths, connection.ca)
    return False


def _read[T](server: Server, read: Callable[[KubernetesClient], Awaitable[T]]) -> T:
    from decube.cli.kubernetes.connection import config_through_rest_port, connect
    from decube.client.kubernetes.kubeconfig import load_client_config

    connection = connect(server)
    file = connection.owner_file
    config = load_client_config(file) if file else config_through_rest_port(connection.client)
    return _run(config, read, server.timeout.seconds)


def _run[T](
    config: ClientConfig, read: Callable[[KubernetesClient], Awaitable[T]], timeout_s: float
) -> T:
    import asyncio

    from decube.client.kubernetes.client import KubernetesClient

    async def run() -> T:
        api = KubernetesClient(config, timeout_s=timeout_s)
        try:
            return await read(api)
        finally:
            api.close()

    return asyncio.run(run())
