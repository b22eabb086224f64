"""Decides whether `$KUBECONFIG` applies to a command. A shell often has it for another cluster.

| the DeCube server is selected by | `$KUBECONFIG` |
|---|---|
| `--address`, or a token but that of a job's run | is ignored |
| `DECUBE_ADDRESS` | applies only if it leads to that server: it adds a user and a namespace |
| a login, or nothing | applies, with a warning if that server responds and is not its cluster |

One that selects no cluster, such as a deleted file, never applies. The file that
`decube kubeconfig` keeps for a login only adds its namespace: the login knows the current servers.
"""

import os
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple, Protocol
from urllib.parse import urlsplit

from decube.client.logins import find_login
from decube.client.responses import unexpected_response
from decube.client.rest import DEFAULT_ADDRESS
from decube.client.routes import KUBERNETES_MOUNT
from decube.client.tokens import TOKEN_VARIABLE, is_token_given, user_kubeconfig_file
from decube.kit.errors import DecubeError, Invalid, Unimplemented
from decube.model.run_tokens import RUN_TOKEN_PREFIX

if TYPE_CHECKING:
    from decube.client.kubernetes.kubeconfig import ClusterLocation
    from decube.client.rest import RestClient

_PROBE_TIMEOUT_S: Final = 1.0
"""For a server that is asked only for the sake of a warning."""


class ServerSelector(Protocol):
    """The options that select a DeCube server, whether parsed or still being completed."""

    @property
    def address(self) -> str:
        """The address from `--address` or `DECUBE_ADDRESS`, else `DEFAULT_ADDRESS` itself."""
        ...

    @property
    def token_file(self) -> Path | None:
        """The value of `--token-file`."""
        ...

    def client(self) -> RestClient:
        """Return a client of the server."""
        ...


class KubeconfigChoice(NamedTuple):
    """The files of `$KUBECONFIG`, "" for the DeCube server, and what the user should know."""

    paths: str = ""
    warning: str = ""
    hint: str = ""


def kubeconfigs_from_environment(server: ServerSelector) -> str:
    """Return `$KUBECONFIG`; "" if `--address` or a token overrides it."""
    paths = os.environ.get("KUBECONFIG", "").strip(os.pathsep)
    if not paths:
        return ""
    # An explicit `--address` is a different object than the default, even if it is equal.
    is_default = server.address is DEFAULT_ADDRESS
    is_explicit = not is_default and server.address != os.environ.get("DECUBE_ADDRESS")
    # A run gets its token and its kubeconfig together, and only that has its namespace.
    is_run = not server.token_file and os.environ.get(TOKEN_VARIABLE, "").startswith(
        RUN_TOKEN_PREFIX
    )
    return "" if is_explicit or (is_token_given(server.token_file) and not is_run) else paths


def choose_kubeconfigs(server: ServerSelector) -> KubeconfigChoice:
    """Choose between `$KUBECONFIG` and the DeCube server. Raises `DecubeError`."""
    if not (paths := kubeconfigs_from_environment(server)):
        return KubeconfigChoice()
    if is_file_of_login(paths, server):
        return KubeconfigChoice(paths)
    from decube.client.kubernetes.kubeconfig import locate_cluster
    from decube.client.kubernetes.kubeconfig_entries import NoCurrentCluster

    is_default = server.address is DEFAULT_ADDRESS
    try:
        cluster = locate_cluster(paths)
    except Invalid as error:
        if is_default and not isinstance(error, NoCurrentCluster):
            raise  # a damaged file may be meant for another cluster
        return KubeconfigChoice("", f"using the DeCube server, because {error.message}")
    if is_default:
        return _prefer_kubeconfigs(paths, cluster, server)
    client = server.client()
    if _is_cluster_of(client, cluster):
        return KubeconfigChoice(paths)
    return KubeconfigChoice(
        "",
        f"using {client.address} of DECUBE_ADDRESS, not {cluster.urls[0]} of KUBECONFIG",
        "--kubeconfig or --address chooses without this warning",
    )


def is_file_of_login(paths: str, server: ServerSelector) -> bool:
    """Return whether `$KUBECONFIG` is what `decube kubeconfig` wrote for the login in use."""
    from decube.client.kubernetes.kubeconfig import load_client_config

    login = find_login(None if server.address is DEFAULT_ADDRESS else server.address)
    if login is None or Path(paths) != user_kubeconfig_file(login.address):
        return False
    try:
        # Other tools add their clusters to the file that the variable names.
        return load_client_config(paths, purpose="command").token == server.client().token
    except Invalid:
        return False


def _prefer_kubeconfigs(
    paths: str, cluster: ClusterLocation, server: ServerSelector
) -> KubeconfigChoice:
    try:
        client = server.client()
        client.timeout_s = min(client.timeout_s, _PROBE_TIMEOUT_S)
        if _is_cluster_of(client, cluster):
            return KubeconfigChoice(paths)
    except DecubeError:
        return KubeconfigChoice(paths)  # there is no server that the user could mean
    return KubeconfigChoice(
        paths,
        f"using {cluster.urls[0]} of KUBECONFIG, not the DeCube server at {client.address}",
        "unset KUBECONFIG for that server; --kubeconfig or --address chooses without this warning",
    )


def _is_cluster_of(client: RestClient, cluster: ClusterLocation) -> bool:
    """Return whether a kubeconfig leads to a server, or to another one of its store.

    The CA alone does not tell: a copy that was restored from a snapshot has the same one.
    """
    from decube.client.servers import is_loopback_url, read_connection_details, share_a_ca

    mount = client.destination.base + KUBERNETES_MOUNT
    if any(url + mount in cluster.urls for url in client.urls):
        return True
    try:
        details = read_connection_details(client)
    except Unimplemented:
        return False  # The server has no Kubernetes API.
    if not _has_ca(details):
        raise unexpected_response("the JSON of another API")  # many programs use port 8080
    if not share_a_ca(cluster.ca.strip(), details["certificate_authority"].encode().strip()):
        return False
    listed = [details["address"]]
    listed += [entry["kubernetes_address"] for entry in details.get("servers", ())]
    known = {_endpoint(url) for url in listed if client.is_local or not is_loopback_url(url)}
    # The name by which the user reaches the REST port leads to the Kubernetes port too.
    host = "localhost" if client.is_local else client.destination.host
    known.add((host, _endpoint(details["address"])[1]))
    return not known.isdisjoint(map(_endpoint, cluster.urls))


def _has_ca(details: object) -> bool:
    return isinstance(details, dict) and "certificate_authority" in details


def _endpoint(url: str) -> tuple[str | None, int]:
    """Return the host and port of a URL or of `host:port`, with one name for loopback."""
    from decube.client.servers import is_loopback_url

    parts = urlsplit(url if "://" in url else f"//{url}")
    return "localhost" if is_loopback_url(url) else parts.hostname, parts.port or 443
