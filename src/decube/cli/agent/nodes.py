"""`decube nodes`: lists and retires machines, and creates the tokens with which they join."""

import asyncio
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from cyclopts import App, Parameter

from decube.cli.arguments import parse_ttl_seconds
from decube.cli.executor.grants import ExecutorGrants
from decube.cli.kubernetes.connection import (
    client_config_of,
    connect,
    select_kubeconfigs,
)
from decube.cli.options import Output, Server
from decube.cli.terminal.errors import report
from decube.cli.terminal.output import print_line, print_object
from decube.client.routes import KUBERNETES_MOUNT
from decube.kit.errors import DecubeError, Invalid
from decube.kit.net.addresses import Address, parse_address, strip_port
from decube.model.joining import Role

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient


_API_ENDPOINT_SLICE_PATH = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
app = App(
    name="nodes", help="List the machines of the cluster, add and retire them.", version_flags=[]
)
app.command("decube.cli.orchestrator.get:list_nodes", name="list")
app.command("decube.cli.agent.retire:retire", name="retire")
app.command("decube.cli.agent.reboot:reboot", name="reboot")
token_app = App(name="token", help="Tokens with which machines join.", version_flags=[])
app.command(token_app)


@token_app.command
def create(
    *,
    role: Annotated[
        Role | None,
        Parameter(name="--as", help="What the machine may become. Default: node."),
    ] = None,
    name: Annotated[str, Parameter(help="The only name that the new machine may have.")] = "",
    grants: ExecutorGrants = ExecutorGrants(),
    ttl: Annotated[str, Parameter(help="How long the token is valid.")] = "1h",
    server: Annotated[
        str, Parameter(help="HOST:PORT by which the machine reaches the Kubernetes API.")
    ] = "",
    kubeconfig: Annotated[
        Path | None, Parameter(help="The cluster; by default $KUBECONFIG, else the DeCube server.")
    ] = None,
    connection: Server = Server(),
    output: Output = "table",
) -> None:
    """Create a token, and print the command for the new machine.

    A token for servers also admits nodes and executors, and yields the cluster
    secret. The machine must be able to reach the Kubernetes API: let the server
    listen on all interfaces with `orchestrator.address=:6443`.

    For example:

        decube nodes token create
        decube nodes token create --as server
        decube nodes token create --name worker-1 --ttl 10m
        decube nodes token create --as executor --label env=production
        decube nodes token create --as executor --namespace shop
    """
    from decube.client.kubernetes.client import KubernetesClient

    ttl_s, labels = parse_ttl_seconds(ttl), grants.labels()
    if labels and role in (None, "node"):
        option = "--label" if grants.label else "a grant of namespaces"
        raise Invalid(f"{option} is for executors: add --as executor or --as server", field="label")
    files = kubeconfig or select_kubeconfigs(connection)
    client_config = client_config_of(connection, files)

    destination = client_config.destination
    used = Address(destination.host, destination.port or 443)
    # Agents can use neither the REST port nor the loopback address of the owner's kubeconfig.
    if not server and (
        destination.base.endswith(KUBERNETES_MOUNT) or (used.is_loopback and not files)
    ):
        used = parse_address(connect(connection).address)

    async def request_token() -> tuple[dict[str, Any], str]:
        api = KubernetesClient(client_config)
        try:
            body: dict[str, object] = {"node": name, "ttlSeconds": ttl_s}
            if role is not None:
                body["role"] = role
            if labels:
                body["labels"] = labels
            response: dict[str, Any] = await api.call("POST", "/decube/v1/node-tokens", body)
            return response, server or await _reachable_server_address(api, used)
        finally:
            api.close()

    token, address = asyncio.run(request_token())
    _print_token(token, address, role, output)


def _print_token(token: dict[str, Any], address: str, role: Role | None, output: Output) -> None:
    """Print one command on stdout, for scripts: without `--as` that of `decube agent`."""
    name = f" --name {token['node']}" if token["node"] else ""
    server = shlex.quote(address)  # Shells expand the brackets of an IPv6 address.
    join = f"decube join {server} --token {token['token']} --as {role or 'node'}{name}"
    agent = f"decube agent --server {server} --token {token['token']}"
    if output == "name":
        print_line(token["token"])
        return
    if output != "table":
        command = agent if role in (None, "node") else join
        print_object({**token, "command": command, "join_command": join}, output)
    elif role is None:
        print_line(agent)
        report(f"or, to install the node as a service: {join}")
    else:
        print_line(join)
        if role == "node":
            report(f"or, to run the agent in the foreground: {agent}")
    if Address(strip_port(address.removeprefix("https://")), 0).is_loopback:
        report(
            f"warning: other machines cannot reach {address}: let the server listen on all "
            "interfaces with orchestrator.address=:6443, or name its address with --server"
        )


async def _reachable_server_address(api: KubernetesClient, used: Address) -> str:
    """Return the address in use, or a server's advertised address if that is loopback."""
    if used.is_loopback:
        with suppress(DecubeError, LookupError, TypeError):
            endpoint_slice = await api.call("GET", _API_ENDPOINT_SLICE_PATH)
            return str(
                Address(
                    endpoint_slice["endpoints"][0]["addresses"][0],
                    endpoint_slice["ports"][0]["port"],
                )
            )
    return str(used)
