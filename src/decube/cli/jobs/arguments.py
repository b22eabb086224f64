"""The arguments of a run, as they are typed or written in a file."""

import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Final

from decube.cli.documents import read_documents
from decube.kit.errors import Invalid

_SEPARATOR: Final = re.compile(r",(?=[A-Za-z_][A-Za-z0-9_]*=)")


def pairs_of(words: Iterable[str]) -> dict[str, str]:
    """Read `NAME=VALUE` words, whose values can contain everything. Raises `Invalid`."""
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


def pairs_of_list(texts: Iterable[str]) -> dict[str, str]:
    """Read Octavius' form `a=b,c=d`. A comma separates only in front of a name and `=`."""
    return pairs_of(word for text in texts if text for word in _SEPARATOR.split(text))


def pairs_of_file(file: Path | None) -> dict[str, str]:
    """Read a parameter file, as `decube jobs template` writes it. Empty values are left out."""
    if file is None:
        return {}
    from decube.kit.yaml_documents import TEXTS

    name, documents = read_documents(file, TEXTS)
    if not documents:  # the template of a job without parameters
        return {}
    found = documents[0] if len(documents) == 1 else None
    if not isinstance(found, Mapping) or any(
        isinstance(one, (list, dict)) for one in found.values()
    ):
        raise Invalid(f"{name} is not a list of parameters: write one NAME: VALUE in each line")
    return {str(parameter): str(value) for parameter, value in found.items() if value}
