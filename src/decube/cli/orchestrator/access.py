"""Finds the cluster that a command calls, and the user as which it does.

1. `--kubeconfig`.
2. `$KUBECONFIG`, unless `--address` or a token selects a DeCube server.
3. The DeCube server, as the user of a token or certificate. Its REST port passes the requests on,
   so every machine that reaches that port can do this.
4. The DeCube server, as its owner: with the kubeconfig in its data directory.

`~/.kube/config` is never used implicitly, because that can be another cluster.
"""

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, Protocol

from decube.client.rest import DEFAULT_ADDRESS
from decube.client.routes import KUBERNETES, USER
from decube.kit.errors import Denied, NotFound, Unauthenticated, Unimplemented, system_reason

if TYPE_CHECKING:
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.client.rest import RestClient

MOUNT: Final = "/kubernetes"
"""Where the REST port serves the Kubernetes API."""
_PLACE: Final = Path("kubernetes") / "kubeconfig"
_START: Final = "start it with `decube up --orchestrator`, and wait until it logs `ready`"
_LOG_IN: Final = "`decube login` stores your token; an administrator creates one for you"


class Server(Protocol):
    """The options that select a server, also while they are being completed."""

    @property
    def address(self) -> str:
        """The address from `--address` or `DECUBE_ADDRESS`, else `DEFAULT_ADDRESS` itself."""
        ...

    def client(self) -> "RestClient":
        """Return a client of the server."""
        ...


class Connection(NamedTuple):
    """A server with the Kubernetes API, and who calls it.

    `address` and `authority` are those of the API's own port. The server's owner has `owner_file`;
    for others, `user` is the one whose credentials `client` has.
    """

    client: "RestClient"
    address: str
    authority: str
    user: str = ""
    owner_file: Path | None = None


def find_access(server: Server, kubeconfig: Path | None = None) -> "ClientConfig":
    """Return the address of the Kubernetes API, and the credentials. Raises `DecubeError`."""
    from decube.client.kubernetes.kubeconfig import (
        ClientConfig,
        load_client_config,
        load_merged_client_config,
    )

    if kubeconfig is not None:
        return load_client_config(kubeconfig.expanduser())
    if listed := listed_kubeconfigs(server):
        return load_merged_client_config(listed)
    connection = connect(server)
    if connection.owner_file is not None:
        return load_client_config(connection.owner_file)
    rest = connection.client.destination
    mounted = rest._replace(address=rest.address + MOUNT, base=rest.base + MOUNT)
    return ClientConfig(mounted, connection.client.token, "default")


def listed_kubeconfigs(server: Server) -> str:
    """Return `$KUBECONFIG`; "" if the user selects a DeCube server instead."""
    listed = os.environ.get("KUBECONFIG", "").strip(os.pathsep)
    if not listed:
        return ""
    # Typed text is another object than the default, also if it is the same text.
    is_default = server.address is DEFAULT_ADDRESS
    is_typed = not is_default and server.address != os.environ.get("DECUBE_ADDRESS")
    return "" if is_typed or server.client().is_token_given else listed


def connect(server: Server) -> Connection:
    """Identify the user of a command at a DeCube server.

    Raises `NotFound` without the orchestrator, and `Unauthenticated`.
    """
    client = server.client()
    connection, owner_file = _details_of(client)
    if client.token or client.destination.context is not None:
        identity = client.call("GET", USER) if client.token else _certificate_user(client)
        method = identity["method"]
        if method == "anonymous" and client.is_token_given:
            raise Unauthenticated(
                f"{client.address} refuses the token: it is wrong, expired or revoked",
                hint="an administrator creates a new one with `decube access tokens create`",
            )
        # Without access control, a certificate may only be there because the listener needs one.
        is_incidental = method == "certificate" and not identity["is_on"] and owner_file
        if method not in ("anonymous", "socket") and not is_incidental:
            return connection._replace(user=identity["user"])
    if owner_file is None:
        raise Unauthenticated(
            f"the Kubernetes API of {client.address} is only for its owner and for known users",
            hint=_LOG_IN,
        )
    return connection._replace(owner_file=owner_file)


def own_kubeconfig(server: Server) -> Path:
    """Return the administrator's file of the server on this machine.

    Raises `NotFound`, and `Denied` if this user cannot read it.
    """
    client = server.client()
    _, owner_file = _details_of(client)
    if owner_file is None:
        raise Denied(
            f"this user cannot read the kubeconfig in the data directory of {client.address}",
            hint="run this command on the machine of the server as its user, or name a kubeconfig "
            "with --kubeconfig",
        )
    return owner_file


def kubeconfig_in(data_dir: Path) -> Path:
    """Return the administrator's file in a data directory. Raises `NotFound` and `Denied`."""
    path = data_dir / _PLACE
    try:
        with path.open("rb"):
            return path
    except FileNotFoundError as error:
        raise NotFound(
            f"{path} does not exist: the server has no Kubernetes API, or is still starting",
            hint=_START,
        ) from error
    except OSError as error:
        raise Denied(
            f"cannot read {path}: {system_reason(error)}",
            hint="run this command as the user of the server",
        ) from error


def _details_of(client: "RestClient") -> tuple[Connection, Path | None]:
    """Ask a server about its Kubernetes API. The file is None unless this user is its owner."""
    from decube.client.kubernetes.kubeconfig import has_ca

    token, client.token = client.token, ""  # the route is public, but would refuse an old token
    try:
        details = client.call("GET", KUBERNETES)
    except Unimplemented as error:
        raise NotFound(f"{client.address} has no Kubernetes API", hint=_START) from error
    finally:
        client.token = token
    connection = Connection(client, details["address"], details["certificate_authority"])
    # Through a tunnel or a mapped port, a file at that path belongs to another server.
    file = Path(details["kubeconfig"])
    is_own = file.match(str(_PLACE)) and has_ca(file, connection.authority)
    return connection, file if is_own else None


def _certificate_user(client: "RestClient") -> dict[str, Any]:
    """Return the identity of a client without a token, which may have no certificate either."""
    try:
        identity: dict[str, Any] = client.call("GET", USER)
    except Unauthenticated:
        return {"method": "anonymous"}
    return identity
