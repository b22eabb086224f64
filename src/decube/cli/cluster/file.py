"""Reads `cluster.yaml`, also from stdin."""

from typing import Final

from decube.cli.parsing.paths import parse_path
from decube.cli.terminal.inputs import read_input
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import decode

STDIN: Final = "-"
FILE_DEFAULT: Final = "config.yaml"


def read_config_file(config: str) -> tuple[str, str]:
    """Return the text of a configuration file, and its name for messages. Raises `Invalid`.

    The default is `config.yaml`, or an empty text if that file does not exist.
    """
    if config == STDIN:
        content, name = read_input(), "stdin"
    else:
        path = parse_path(config or FILE_DEFAULT)
        if not config and not path.exists():
            return "", "the defaults"
        try:
            content, name = path.read_bytes(), str(path)
        except OSError as error:
            raise Invalid(f"cannot read {path}: {system_reason(error)}", field="config") from error
    try:
        return decode(content), name
    except ValueError as error:
        raise Invalid(f"{name}: {error}", field="config") from error
