"""`decube config`: shows the settings and their sources, and validates them."""

import json
from pathlib import Path
from typing import Annotated

from cyclopts import App, Parameter

from decube.cli.options import Assignments, ConfigFile, ObjectOutput
from decube.cli.server.start import StartupOptions
from decube.cli.terminal.output import print_object
from decube.cli.terminal.table import print_table
from decube.config import describe
from decube.config.changed_defaults import require_long_secret
from decube.config.load import LoadedSettings
from decube.config.sections.jobs import JobsSettings
from decube.config.sections.snapshot import SnapshotSettings
from decube.config.warnings import collect_config_warnings

app = App(name="config", help="Show, check and explain the settings.", version_flags=[])


@app.command
def show(
    *,
    config: ConfigFile = None,
    assignments: Assignments = (),
    changed: Annotated[bool, Parameter(help="Only changed settings.", negative=())] = False,
    output: ObjectOutput = "table",
) -> None:
    """Show the settings that `decube up` would use, and their sources. Secrets are masked.

    For example:

        DECUBE_NODE_ID=a decube config show --config config/config.yaml --changed
    """
    loaded = _load(config, assignments)
    if output != "table":
        print_object(describe.nested_values(loaded, changed_only=changed), output)
        return
    rows = [
        (path, json.dumps(value, ensure_ascii=False), origin)
        for path, (value, origin) in describe.values_with_origins(
            loaded, changed_only=changed
        ).items()
    ]
    print_table(("KEY", "VALUE", "FROM"), rows)


@app.command
def check(
    *,
    config: ConfigFile = None,
    assignments: Assignments = (),
    output: ObjectOutput = "table",
) -> None:
    """Check the file, the environment and --set. Exit code 0 if `decube up` accepts them.

    Some problems only appear when the server starts: with addresses, certificates,
    the data directory, the log file, or the connection to a snapshot location.

    For example:

        decube config check --config config/config.yaml
    """
    loaded = _load(config, assignments)
    _validate_snapshot_settings(loaded.settings.snapshot)
    _validate_log_location(loaded.settings.jobs)
    require_long_secret(loaded.settings)
    warnings = [str(warning) for warning in collect_config_warnings(loaded)]
    if output != "table":
        print_object({"valid": True, "warnings": warnings}, output)
        return
    print("the configuration is fine")
    for warning in warnings:
        print(f"warning: {warning}")


def _load(config: Path | None, assignments: tuple[str, ...]) -> LoadedSettings:
    return StartupOptions(config, assignments=assignments).load_with_kept_defaults()


def _validate_log_location(settings: JobsSettings) -> None:
    if settings.enabled and settings.log_location:
        from decube.archives.location.factory import validate_location
        from decube.archives.settings import prefix_errors_with_setting

        with prefix_errors_with_setting("jobs.log_location"):
            validate_location(settings.log_location)


def _validate_snapshot_settings(settings: SnapshotSettings) -> None:
    """Validate the snapshot location and keys, which needs the snapshots part."""
    if settings.has_location_or_keys:
        from decube.snapshots.locations import open_configured_location

        open_configured_location(settings, Path())


@app.command
def default() -> None:
    """Print a file with all keys, their defaults and explanations.

    For example:

        decube config default > config.yaml
    """
    print(describe.render_default_file(), end="")


@app.command
def schema() -> None:
    """Print the JSON schema of the configuration file, for editors.

    For example:

        decube config schema > decube.schema.json
    """
    print_object(describe.json_schema(), "json")
