"""`decube health`: the health check for containers and service managers."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Annotated, Final, Literal

from cyclopts import App, Parameter

from decube.cli.options import ConfigFile, Credentials, ObjectOutput, Server
from decube.cli.server_selection import installed_settings
from decube.cli.terminal.output import print_object
from decube.client.rest import DEFAULT_ADDRESS, RestClient
from decube.kit.errors import DecubeError, Invalid

app = App(name="health", version_flags=[])
_DIRECTORY_OF_A_CLONE: Final = Path(".decube")
"""Where `make up` keeps its data."""


@app.default
def health(
    *,
    exclude: Annotated[
        Literal["NOSPACE"] | None,
        Parameter(help="An alarm to ignore, for checks that restart the server."),
    ] = None,
    data_dir: Annotated[Path | None, Parameter(help="Data directory of the server.")] = None,
    config: ConfigFile = None,
    address: Annotated[
        str, Parameter(help="URL of a server's REST API, instead of the server on this machine.")
    ] = "",
    credentials: Annotated[Credentials, Parameter(name="*")] = Credentials(),
    output: ObjectOutput = "table",
) -> int:
    """Check the server on this machine. Exit 0 if it is healthy, else 7.

    This is for probes; `decube status` shows the state of all parts.

    It needs no address and no certificate: it finds the server through its data
    directory, from the same settings as `decube up`. If they name none, it tries
    ./.decube, the default directory, and then the local port of DECUBE_ADDRESS
    or 8080. With --address it checks another server.

    For example:

        decube health
        decube health --exclude NOSPACE --data-dir /var/lib/decube
        decube health --address http://10.0.0.5:8080
    """
    if address and data_dir:
        raise Invalid("give either --address or a data directory", field="address")
    if address:
        client = Server(**vars(credentials), address=address).exact_client()
        problem = _query_port(client, exclude or "")
    else:
        problem = _check_local_health(data_dir, config, credentials, exclude or "")
    if output == "table":
        print(f"unhealthy: {problem}" if problem else "healthy")
    else:
        print_object({"healthy": not problem, "reason": problem or ""}, output)
    return 7 if problem else 0


def _check_local_health(
    data_dir: Path | None, config: Path | None, credentials: Credentials, excluded: str
) -> str:
    """Return the problem of the first local server that exists, or "". Raises `Unavailable`."""
    from decube.daemon.health.client import NoServer, query_health

    if (named := data_dir or os.environ.get("DECUBE_NODE_DATA_DIR")) and config is None:
        with suppress(NoServer):  # Loading the settings would take half of a probe's time.
            return query_health(Path(named).absolute(), excluded)

    from decube.cli.server.start import load_settings
    from decube.config.data_path import choose_path

    configured = load_settings(config, data_dir).node.data_dir
    is_selected = bool(configured or config or installed_settings())
    if not is_selected:
        with suppress(NoServer):
            return query_health(_DIRECTORY_OF_A_CLONE.absolute(), excluded)
    try:
        return query_health(choose_path(configured, os.environ), excluded)
    except NoServer:
        if is_selected:
            raise
        scheme = "https" if credentials.is_given else "http"
        address = os.environ.get("DECUBE_ADDRESS") or f"{scheme}://{DEFAULT_ADDRESS}"
        with suppress(DecubeError):
            # A healthy server on another machine must not hide that this one is down.
            client = Server(**vars(credentials), address=address).exact_client()
            if client.is_local and client.failover is None:
                return _query_port(client, excluded)
        raise


def _query_port(client: RestClient, excluded: str) -> str:
    health = client.health({"exclude": excluded} if excluded else {})
    return "" if health.get("status") == "healthy" else str(health.get("reason") or "unknown")
