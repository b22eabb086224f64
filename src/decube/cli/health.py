"""`decube health`: the health check for containers and service managers."""

import os
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.configuration import ConfigFile
from decube.cli.options import OUTPUT, Credentials, Node
from decube.cli.output import print_object
from decube.cli.start import Given
from decube.kit.errors import Invalid

app = App(name="health", version_flags=[])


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
    output: Annotated[Literal["table", "json", "yaml"], OUTPUT] = "table",
) -> int:
    """Check the server on this machine. Exit 0 if it is healthy, else 7.

    Unlike `decube status`, this needs no address and no certificate. It finds
    the server through its data directory, from the same settings as `decube up`.
    With --address it checks another server.

    For example:

        decube health
        decube health --exclude NOSPACE --data-dir /var/lib/decube
        decube health --address http://10.0.0.5:8080
    """
    if address and data_dir:
        raise Invalid("give either --address or a data directory", field="address")
    if address:
        problem = _ask_address(address, credentials, exclude or "")
    else:
        problem = _ask_directory(data_dir, config, exclude or "")
    if output == "table":
        print(f"unhealthy: {problem}" if problem else "healthy")
    else:
        print_object({"healthy": not problem, "reason": problem or ""}, output)
    return 7 if problem else 0


def _ask_directory(data_dir: Path | None, config: Path | None, excluded: str) -> str:
    from decube.daemon import data_directory
    from decube.daemon.health.client import query_health

    options = (("--data-dir", str(data_dir)),) if data_dir is not None else ()
    settings = Given(config, options).loaded().settings
    return query_health(data_directory.choose(settings.node.data_dir, os.environ), excluded)


def _ask_address(address: str, credentials: Credentials, excluded: str) -> str:
    client = Node(**vars(credentials), address=address).client()
    found = client.health({"exclude": excluded} if excluded else {})
    return "" if found.get("status") == "healthy" else str(found.get("reason") or "unknown")
