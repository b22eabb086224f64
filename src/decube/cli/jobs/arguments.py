"""Parses the arguments of a run, from the command line or from a file."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from decube.cli.terminal.errors import report
from decube.cli.terminal.inputs import InputFile
from decube.kit.errors import Invalid

_SEPARATOR: Final = re.compile(r",(?=[A-Za-z_][A-Za-z0-9_]*=)")


def parse_arguments(words: Iterable[str]) -> dict[str, str]:
    """Parse `NAME=VALUE` words. A value can contain any character. Raises `Invalid`."""
    pairs: dict[str, str] = {}
    for word in words:
        name, equals, value = word.partition("=")
        if not equals or not name:
            raise Invalid(
                f'"{word}" is not NAME=VALUE',
                hint="`decube jobs describe JOB` lists the parameters",
            )
        if name in pairs:
            raise Invalid(f"parameter {name} is given twice", field=name)
        pairs[name] = value
    return pairs


def parse_argument_lists(lists: Iterable[str]) -> dict[str, str]:
    """Parse Octavius' syntax `a=b,c=d`. A comma separates only if `NAME=` follows it."""
    return parse_arguments(word for text in lists if text for word in _SEPARATOR.split(text))


def read_argument_file(file: Path | None) -> dict[str, str]:
    """Read a parameter file, as `decube jobs template` writes it. Raises `Invalid`.

    Each value is the text that was typed. A name without a value is left out, unlike one with `""`.
    """
    if file is None:
        return {}
    from decube.kit.documents.yaml_reader import TEXTS

    source = InputFile.read(file)
    source.require_whole_values(is_strict=True)
    name, documents = source.name, source.documents(TEXTS)
    if not documents:  # the template of a job without parameters
        return {}
    document = documents[0] if len(documents) == 1 else None
    if not isinstance(document, Mapping) or any(
        isinstance(value, (list, dict)) for value in document.values()
    ):
        raise Invalid(f"{name} is not a list of parameters: write one NAME: VALUE in each line")
    given = {str(parameter): value for parameter, value in document.items() if value or value.tag}
    for parameter, value in given.items():
        if value.is_null:
            report(
                f'warning: {name}:{value.line}: {parameter} gets the text "{value}"',
                "write it in quotes if you mean that, or else leave the parameter out",
            )
    return {parameter: str(value) for parameter, value in given.items()}
