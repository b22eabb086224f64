"""Reads the YAML or JSON documents of a file, or of standard input."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from decube.cli.failures import report
from decube.cli.standard_input import read_input
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import decode

if TYPE_CHECKING:
    from decube.kit.documents.yaml_parser import Dialect, RepeatedKey


def read_documents(
    file: Path, dialect: "Dialect | None" = None, *, repeated: "list[RepeatedKey] | None" = None
) -> tuple[str, list[Any]]:
    """Return the name of a file for messages, and its documents; `-` is standard input.

    The other arguments are those of `parse_documents`. Raises `Invalid`.
    """
    from decube.kit.documents.yaml_reader import SETTINGS, YamlError, parse_documents

    name = "standard input" if str(file) == "-" else str(file)
    try:
        content = read_input() if str(file) == "-" else file.read_bytes()
        return name, parse_documents(decode(content), dialect or SETTINGS, repeated=repeated)
    except OSError as error:
        raise Invalid(f"cannot read {name}: {system_reason(error)}", field="file") from error
    except YamlError as error:
        raise Invalid(f"{name} is neither YAML nor JSON: {error}", field="file") from error
    except ValueError as error:
        raise Invalid(f"cannot read {name}: {error}", field="file") from error


def read_manifests(file: Path) -> tuple[str, list[Any]]:
    """Read a file with Kubernetes' objects as kubectl does, but warn of repeated keys."""
    from decube.kit.documents.manifests import KUBECTL

    repeated: list[RepeatedKey] = []
    name, documents = read_documents(file, KUBECTL, repeated=repeated)
    for key in repeated:
        report(f'warning: {name}:{key.line}: the key "{key.name}" is there twice; the last counts')
    return name, documents
