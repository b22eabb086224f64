"""`decube nodes`: how other machines join."""

import asyncio
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

from cyclopts import App, Parameter

from decube.cli.options import Node, Output
from decube.cli.orchestrator.access import MOUNT, connect, find_access
from decube.cli.output import print_line, print_object
from decube.cli.ttl import ttl_seconds
from decube.kit.addresses import Address
from decube.kit.errors import DecubeError

if TYPE_CHECKING:
    from decube.client.kubernetes.client import KubernetesClient


_SERVERS = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/kubernetes"
app = App(name="nodes", help="Let machines join the cluster.", version_flags=[])
token_app = App(name="token", help="Tokens with which machines join.")
app.command(token_app)


@token_app.command
def create(
    *,
    name: Annotated[str, Parameter(help="The only name that the new node may have.")] = "",
    ttl: Annotated[str, Parameter(help="How long the token is valid.")] = "1h",
    server: Annotated[
        str, Parameter(help="HOST:PORT by which the machine reaches the Kubernetes API.")
    ] = "",
    kubeconfig: Annotated[
        Path | None, Parameter(help="The cluster; by default $KUBECONFIG, else the DeCube server.")
    ] = None,
    node: Node = Node(),
    output: Output = "table",
) -> None:
    """Create a token, and print the command for the new machine.

    The machine must be able to reach the Kubernetes API: let the server listen
    on all interfaces with `orchestrator.address=:6443`.

    For example:

        decube nodes token create
        decube nodes token create --name worker-1 --ttl 10m
    """
    from decube.client.kubernetes.client import KubernetesClient

    ttl_s = ttl_seconds(ttl)
    access = find_access(node, kubeconfig)

    to = access.destination
    # Agents use the API's own port, also if this command goes through the REST port.
    address = server or (connect(node).address if to.base.endswith(MOUNT) else "")

    async def ask() -> tuple[dict[str, Any], str]:
        api = KubernetesClient(access)
        try:
            body = {"node": name, "ttlSeconds": ttl_s}
            found: dict[str, Any] = await api.call("POST", "/decube/v1/node-tokens", body)
            used = Address(to.host, to.port or 443)
            return found, address or await _address_for_others(api, used)
        finally:
            api.close()

    made, address = asyncio.run(ask())
    command = f"decube agent --server {address} --token {made['token']}"
    if output == "table":
        print_line(command)
    elif output == "name":
        print_line(made["token"])
    else:
        print_object({**made, "command": command}, output)


async def _address_for_others(api: "KubernetesClient", used: Address) -> str:
    """Return the address in use or, in place of loopback, one that a server announces."""
    if used.is_loopback:
        with suppress(DecubeError, LookupError, TypeError):
            found = await api.call("GET", _SERVERS)
            return str(Address(found["endpoints"][0]["addresses"][0], found["ports"][0]["port"]))
    return str(used)
