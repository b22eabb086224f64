"""Loads the settings of an installed server as its unit does."""

from __future__ import annotations

from typing import TYPE_CHECKING

from decube.config.load import load
from decube.installation.environment_file import parse_environment_file
from decube.installation.units import server_identity
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import read_text

if TYPE_CHECKING:
    from decube.config.load import LoadedSettings
    from decube.installation.layout import Installation, Layout


def load_server_settings(layout: Layout, installation: Installation) -> LoadedSettings:
    """Return the settings from the file, the services' variables and the unit. Raises `Invalid`."""
    flags = [(key, value, "--set") for key, value in server_identity(installation).items()]
    return load(file=layout.settings, environment=read_service_environment(layout), flags=flags)


def read_service_environment(layout: Layout) -> dict[str, str]:
    """Return the variables that systemd gives to all services. Raises `Invalid`."""
    return parse_environment_file(read_environment_file(layout))


def read_environment_file(layout: Layout) -> str:
    """Return the text of the file with these variables, "" without one. Raises `Invalid`."""
    try:
        return read_text(layout.environment)
    except FileNotFoundError:
        return ""
    except (OSError, ValueError) as error:
        reason = system_reason(error) if isinstance(error, OSError) else "it is not text"
        raise Invalid(f"cannot read {layout.environment}: {reason}") from error
