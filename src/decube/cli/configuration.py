"""`decube config`: shows the settings and their sources, and checks them."""

import json
from pathlib import Path
from typing import Annotated, Literal

from cyclopts import App, Parameter

from decube.cli.options import OUTPUT
from decube.cli.output import print_object
from decube.cli.start import Given
from decube.cli.table import print_table
from decube.config import describe
from decube.config.sections.snapshot import SnapshotSettings
from decube.config.warnings import warnings_about

app = App(name="config", help="Show, check and explain the settings.", version_flags=[])

ConfigFile = Annotated[
    Path | None, Parameter(env_var="DECUBE_CONFIG", help="The configuration file.")
]
Assignments = Annotated[
    tuple[str, ...],
    Parameter(name="--set", help="KEY=VALUE for any key; can be repeated.", negative=()),
]


@app.command
def show(
    *,
    config: ConfigFile = None,
    assignments: Assignments = (),
    changed: Annotated[bool, Parameter(help="Only changed settings.", negative=())] = False,
    output: Annotated[
        Literal["table", "json", "yaml"],
        OUTPUT,
    ] = "table",
) -> None:
    """Show the settings that `decube up` would use, and their sources. Secrets are masked.

    For example:

        DECUBE_NODE_ID=a decube config show --config config/config.yaml --changed
    """
    loaded = Given(config, assignments=assignments).loaded()
    if output != "table":
        print_object(describe.nested(loaded, changed_only=changed), output)
        return
    rows = [
        (path, json.dumps(value, ensure_ascii=False), origin)
        for path, (value, origin) in describe.shown(loaded, changed_only=changed).items()
    ]
    print_table(("KEY", "VALUE", "FROM"), rows)


@app.command
def check(
    *,
    config: ConfigFile = None,
    assignments: Assignments = (),
    output: Annotated[Literal["table", "json", "yaml"], OUTPUT] = "table",
) -> None:
    """Check the file, the environment and --set. Exit code 0 if `decube up` accepts them.

    Some problems only appear when the server starts: with addresses, certificates,
    the data directory, the log file, or the connection to a snapshot location.

    For example:

        decube config check --config config/config.yaml
    """
    loaded = Given(config, assignments=assignments).loaded()
    _check_snapshots(loaded.settings.snapshot)
    warnings = [str(warning) for warning in warnings_about(loaded)]
    if output != "table":
        print_object({"valid": True, "warnings": warnings}, output)
        return
    print("the configuration is fine")
    for warning in warnings:
        print(f"warning: {warning}")


def _check_snapshots(wanted: SnapshotSettings) -> None:
    """Check the settings that only the snapshots part can check."""
    if wanted.has_location_or_keys:
        from decube.parts.snapshots.locations import open_configured_location

        open_configured_location(wanted, Path())


@app.command
def default() -> None:
    """Print a file with all keys, their defaults and explanations.

    For example:

        decube config default > config.yaml
    """
    print(describe.default_file(), end="")


@app.command
def schema() -> None:
    """Print the JSON schema of the configuration file, for editors.

    For example:

        decube config schema > decube.schema.json
    """
    print_object(describe.schema(), "json")
