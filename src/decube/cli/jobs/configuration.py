"""`decube jobs config`: Octavius' command to store the server address and credentials."""

import sys
from typing import Annotated

from cyclopts import Parameter

from decube.cli.jobs.client import EMAIL, HOST, TIMEOUT, TOKEN, parse_timeout, user_config_file
from decube.cli.options import Output
from decube.cli.parsing.values import ALLOW_EMPTY
from decube.cli.terminal.confirmation import Yes
from decube.cli.terminal.output import as_yaml, print_line, print_object
from decube.client.rest import RestClient
from decube.kit.errors import Invalid, system_reason
from decube.kit.files import replace_file


def config(
    *,
    cp_host: Annotated[str, Parameter(help="Address of the server's REST API."), ALLOW_EMPTY],
    email_id: Annotated[
        str, Parameter(help="Your e-mail address, for information."), ALLOW_EMPTY
    ] = "",
    token: Annotated[
        str, Parameter(help="Your token. `decube login` keeps it, too."), ALLOW_EMPTY
    ] = "",
    time_out: Annotated[
        int, Parameter(help="Seconds for a request, at most a day; 0 is the default.")
    ] = 0,
    yes: Yes = False,
    output: Output = "table",
) -> None:
    """Store the server for commands about jobs, in Octavius' form.

    DECUBE_ADDRESS and --address override it. The file octavius_client.yaml below
    ~/.config/decube can be a copy of yours.

    For example:

        decube jobs config --cp-host decube.example:8080 --time-out 10
    """
    time_out = min(time_out, int(parse_timeout(time_out, "--time-out").seconds))
    RestClient(cp_host, 1.0)  # raises an error for what is not an address
    file = user_config_file()
    if file.exists() and not yes:
        _ask_for_confirmation()
    values = {HOST: cp_host, EMAIL: email_id, TOKEN: token, TIMEOUT: time_out}
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(file, as_yaml(values).encode())
    except OSError as error:
        raise Invalid(f"cannot write {file}: {system_reason(error)}", field="file") from error
    if output in ("json", "yaml"):
        print_object({"address": cp_host, "file": str(file)}, output)
    else:
        print_line(str(file) if output == "name" else "Octavius client configured successfully.")


def _ask_for_confirmation() -> None:
    """Ask for confirmation as Octavius does, also from a pipe. Raises `Invalid` if declined."""
    sys.stderr.write("This will overwrite the current config.\nDo you want to continue (Y/n)? ")
    sys.stderr.flush()
    reply = sys.stdin.readline() if sys.stdin is not None else ""
    if reply.strip() not in ("y", "Y"):
        raise Invalid("not confirmed: nothing was changed", field="yes")
