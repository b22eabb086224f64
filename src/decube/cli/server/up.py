"""`decube up`: starts a server. The server is imported when it starts."""

from pathlib import Path
from typing import Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.options import Assignments, ConfigFile
from decube.cli.parsing.values import ALLOW_EMPTY

app = App(name="up", version_flags=[])


@app.default
def up(
    *,
    config: ConfigFile = None,
    data_dir: Annotated[
        Path | None,
        Parameter(help="The data directory; it also contains the log and checkpoints."),
    ] = None,
    rest_address: Annotated[str | None, Parameter(help="The REST address, host:port.")] = None,
    grpc_address: Annotated[str | None, Parameter(help="The gRPC address.")] = None,
    etcd_address: Annotated[str | None, Parameter(help="The address of the etcd API.")] = None,
    endpoints: Annotated[
        str | None,
        Parameter(help="Use the etcd with these endpoints, by commas, as the store."),
    ] = None,
    orchestrator: Annotated[
        bool, Parameter(help="Also serve the Kubernetes API on port 6443.", negative=())
    ] = False,
    agent: Annotated[
        bool, Parameter(help="Also run pods on this machine, as containers.", negative=())
    ] = False,
    log_level: Annotated[
        Literal["debug", "info", "warn", "error"] | None, Parameter(help="The lowest level to log.")
    ] = None,
    lost_secret: Annotated[
        str | None,
        Parameter(
            help="Start without a cluster secret that is lost for good, by the id that a failed "
            "start names. Deletes the values that it encrypts, and logs each one."
        ),
        ALLOW_EMPTY,
    ] = None,
    assignments: Assignments = (),
) -> int:
    """Start a server and run it until SIGTERM or Ctrl-C.

    Settings come from the defaults, the file, the environment (DECUBE_...) and
    these options. Later sources win: see `decube manual configuration`. With port 0 the
    system chooses a port; node.json in the data directory has the addresses.
    Exit codes: `decube manual exit-codes`.

    For example:

        decube up
        decube up --data-dir ./data --rest-address 127.0.0.1:0
        decube up --orchestrator
        decube up --agent
        decube up --endpoints 127.0.0.1:2379 --set logging.format=console
        decube --config config/config.yaml
    """
    from decube.cli.server.start import StartupOptions, start_server

    options = {
        "--data-dir": data_dir,
        "--rest-address": rest_address,
        "--grpc-address": grpc_address,
        "--etcd-address": etcd_address,
        "--endpoints": endpoints,
        "--log-level": log_level,
        "--lost-secret": lost_secret,
        "--orchestrator": "true" if orchestrator or agent else None,
        "--agent": "true" if agent else None,
    }
    given = tuple((name, str(value)) for name, value in options.items() if value is not None)
    return start_server(StartupOptions(config, given, assignments))
