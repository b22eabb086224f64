"""Chooses the API server and credentials of a command, from the first source that applies.

1. `--kubeconfig`.
2. `$KUBECONFIG`, unless the user selects a DeCube server: see `kubeconfig_variable`.
3. The DeCube server, as the user of a token or certificate. Its REST port passes the requests on,
   so every machine that reaches that port can do this.
4. The DeCube server, as its owner: with the kubeconfig in its data directory.

`~/.kube/config` is never used implicitly, because that can be another cluster.
"""

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from decube.cli.kubernetes.kubeconfig_variable import (
    ServerSelector,
    choose_kubeconfigs,
    is_file_of_login,
)
from decube.cli.terminal.errors import NO_SERVER_HINT, report
from decube.client.routes import KUBERNETES_MOUNT, USER
from decube.kit.errors import (
    Denied,
    NotFound,
    Unauthenticated,
    Unavailable,
    Unimplemented,
    system_reason,
)
from decube.kit.text import expand_home

if TYPE_CHECKING:
    from decube.client.kubernetes.kubeconfig import ClientConfig
    from decube.client.rest import RestClient

ADMINISTRATOR: Final = "decube-admin"
"""The user of the owner's kubeconfig."""
NO_ORCHESTRATOR_HINT: Final = NO_SERVER_HINT.format("decube up --orchestrator")
_ADMIN_KUBECONFIG: Final = Path("kubernetes") / "kubeconfig"
_START_HINT: Final = "start it with `decube up --orchestrator`, and wait until it logs `ready`"
_LOGIN_HINT: Final = "`decube login` stores your token; an administrator creates one for you"


class Connection(NamedTuple):
    """A server with the Kubernetes API, and the user who calls it.

    `address` and `ca` belong to the API's own port, if it is known; `servers` has that address of
    each living server, by name. For the server's owner, `owner_file` is the admin kubeconfig; for
    others, `user` is the user that `client` authenticates as.
    """

    client: RestClient
    address: str
    ca: str
    servers: dict[str, str]
    user: str = ""
    owner_file: Path | None = None
    virtual_address: str = ""
    teams: tuple[str, ...] = ()
    """The namespaces of a member of teams who has no role in `default`."""

    @property
    def default_namespace(self) -> str:
        """The namespace of the user's only team, or else `default`."""
        return self.teams[0] if len(self.teams) == 1 else "default"


def find_client_config(server: ServerSelector, kubeconfig: Path | None = None) -> ClientConfig:
    """Return the address of the Kubernetes API, and the credentials. Raises `DecubeError`."""
    return client_config_of(server, kubeconfig or select_kubeconfigs(server))


def select_kubeconfigs(server: ServerSelector) -> str:
    """Return `$KUBECONFIG` if it applies, and warn if that may surprise. Raises `DecubeError`."""
    choice = choose_kubeconfigs(server)
    if choice.warning:
        report(f"warning: {choice.warning}", choice.hint)
    return choice.paths


def client_config_of(server: ServerSelector, files: Path | str) -> ClientConfig:
    """Return the configuration in kubeconfigs; without any, the server's. Raises `DecubeError`."""
    from decube.client.kubernetes.kubeconfig import load_client_config

    if files:
        config = load_client_config(files, purpose="command")
        if isinstance(files, Path) or not is_file_of_login(files, server):
            return config
        return config_through_rest_port(connect(server).client)._replace(namespace=config.namespace)
    connection = connect(server)
    if connection.owner_file is not None:
        return load_client_config(connection.owner_file)
    config = config_through_rest_port(connection.client)
    return config._replace(namespace=connection.default_namespace)


def config_through_rest_port(client: RestClient) -> ClientConfig:
    """Return the Kubernetes API on the REST port of a client, with its credentials."""
    from decube.client.kubernetes.kubeconfig import ClientConfig

    rest = client.destination
    mounted = rest._replace(
        address=rest.address + KUBERNETES_MOUNT, base=rest.base + KUBERNETES_MOUNT
    )
    return ClientConfig(mounted, client.token, "default")


def has_ca_in_first(kubeconfigs: str, ca: str) -> bool:
    """Return whether the first kubeconfig in a list has this CA."""
    from decube.client.kubernetes.kubeconfig import has_ca

    return has_ca(expand_home(Path(kubeconfigs.partition(os.pathsep)[0])), ca)


def connect(server: ServerSelector) -> Connection:
    """Authenticate to a DeCube server.

    Raises `NotFound` without the orchestrator, and `Unauthenticated`.
    """
    client = server.client()
    connection, owner_file = _discover_kubernetes_api(client)
    if client.token or client.destination.context is not None:
        identity = client.call("GET", USER) if client.token else _certificate_user(client)
        method = identity["method"]
        if method == "anonymous" and client.is_token_given:
            raise Unauthenticated(
                f"{client.address} rejects the token: it is wrong, expired or revoked",
                hint="an administrator creates a new one with `decube access tokens create`",
            )
        # Without access control, a certificate may only be there because the listener needs one.
        is_incidental = method == "certificate" and not identity["is_on"] and owner_file
        if method not in ("anonymous", "socket") and not is_incidental:
            teams = tuple(identity.get("teams", ()))
            return connection._replace(user=identity["user"], teams=teams)
    if owner_file is None:
        raise Unauthenticated(
            f"the Kubernetes API of {client.address} is only for its owner and for known users",
            hint=_LOGIN_HINT,
        )
    return connection._replace(owner_file=owner_file)


def admin_kubeconfig(server: ServerSelector) -> Path:
    """Return the local server's admin kubeconfig. Raises `NotFound` and `Denied`."""
    client = server.client()
    _, owner_file = _discover_kubernetes_api(client)
    if owner_file is None:
        raise Denied(
            f"this user cannot read the kubeconfig in the data directory of {client.address}",
            hint="run this command on the machine of the server as its user, or name a kubeconfig "
            "with --kubeconfig",
        )
    return owner_file


def find_kubeconfig_in_data_dir(data_dir: Path) -> Path:
    """Return the admin kubeconfig in a data directory. Raises `NotFound` and `Denied`."""
    path = data_dir / _ADMIN_KUBECONFIG
    try:
        with path.open("rb"):
            return path
    except FileNotFoundError as error:
        raise NotFound(
            f"{path} does not exist: the server has no Kubernetes API, or is still starting",
            hint=_START_HINT,
        ) from error
    except OSError as error:
        raise Denied(
            f"cannot read {path}: {system_reason(error)}",
            hint="run this command as the user of the server",
        ) from error


def _discover_kubernetes_api(client: RestClient) -> tuple[Connection, Path | None]:
    """Discover a server's Kubernetes API, and its admin kubeconfig if this user is the owner."""
    from decube.client.kubernetes.kubeconfig import has_ca
    from decube.client.servers import read_connection_details, trusted_cas

    try:
        details = read_connection_details(client)
    except Unimplemented as error:
        raise NotFound(f"{client.address} has no Kubernetes API", hint=_START_HINT) from error
    except Unavailable as error:
        error.details = error.details or {"hint": NO_ORCHESTRATOR_HINT}
        raise
    servers: dict[str, str] = {}
    for entry in details.get("servers", ()):
        address = entry["kubernetes_address"]
        servers[address if entry["name"] in servers else entry["name"]] = address
    connection = Connection(client, details["address"], trusted_cas(details), servers)
    connection = connection._replace(virtual_address=details.get("virtual_address", ""))
    # Through a tunnel or a mapped port, a file at that path belongs to another server.
    file = Path(details["kubeconfig"])
    is_own = file.match(str(_ADMIN_KUBECONFIG)) and has_ca(file, connection.ca)
    return connection, file if is_own else None


def _certificate_user(client: RestClient) -> dict[str, Any]:
    """Return the identity of a client without a token, which may have no certificate either."""
    try:
        identity: dict[str, Any] = client.call("GET", USER)
    except Unauthenticated:
        return {"method": "anonymous"}
    return identity
