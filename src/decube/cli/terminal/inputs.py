"""Reads user input: standard input, hidden prompts and YAML files.

A manager of etcd clusters imports this module, so it must not import the command-line parser.
"""

import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from decube.cli.terminal.errors import report
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import decode

if TYPE_CHECKING:
    from decube.kit.documents.yaml_parser import DuplicateKey, ScalarDialect


def read_input() -> bytes:
    """Read all of standard input. Raises `Invalid` if it is closed."""
    # Its type does not say that it can be None.
    if getattr(sys, "stdin", None) is None:
        raise Invalid("standard input is closed: give a file or a pipe", field="file")
    return sys.stdin.buffer.read()


def prompt_hidden(question: str) -> str:
    """Prompt for a line without echo. Returns "" after Ctrl-D."""
    import getpass

    try:
        return getpass.getpass(question)
    except EOFError:
        sys.stderr.write("\n")
        return ""


class InputFile(NamedTuple):
    """The text of a file or of standard input, and its name for messages."""

    name: str
    text: str

    @classmethod
    def read(cls, file: Path) -> InputFile:
        """Read a file; `-` is standard input. Raises `Invalid`."""
        name = "standard input" if str(file) == "-" else str(file)
        try:
            return cls(name, decode(read_input() if str(file) == "-" else file.read_bytes()))
        except OSError as error:
            raise Invalid(f"cannot read {name}: {system_reason(error)}", field="file") from error
        except ValueError as error:
            raise Invalid(f"cannot read {name}: {error}", field="file") from error

    def documents(
        self,
        dialect: ScalarDialect | None = None,
        *,
        repeated: list[DuplicateKey] | None = None,
    ) -> list[Any]:
        """Return the YAML or JSON documents, as `parse_documents` does. Raises `Invalid`."""
        from decube.kit.documents.yaml_reader import SETTINGS, YamlError, parse_documents

        try:
            return parse_documents(self.text, dialect or SETTINGS, repeated=repeated)
        except YamlError as error:
            raise Invalid(f"{self.name} is neither YAML nor JSON: {error}", field="file") from error

    def require_whole_values(self, *, is_strict: bool) -> None:
        """Raise `Invalid` if YAML takes a value for syntax, and warn where that may be meant.

        Unless `is_strict`, a comment in place of a value gets only a warning too.
        """
        from decube.kit.documents.lost_text import find_lost_text

        for lost in find_lost_text(self.text, is_strict=is_strict):
            message = f"{self.name}:{lost.line}: the value {lost.problem} in YAML"
            hint = "write it in single quotes, like '!text'" + (
                "; a comment begins with '# '" if "#" in lost.problem else ""
            )
            if not lost.may_be_meant:
                raise Invalid(message, field="file", hint=hint)
            report(f"warning: {message}", hint)

    def manifests(self) -> list[Any]:
        """Return the documents as kubectl reads them."""
        from decube.kit.documents.manifests import KUBECTL

        repeated: list[DuplicateKey] = []
        documents = self.documents(KUBECTL, repeated=repeated)
        for key in repeated:
            location = f"{self.name}:{key.line}"
            report(f'warning: {location}: the key "{key.name}" is there twice; the last counts')
        return documents


def read_documents(file: Path, dialect: ScalarDialect | None = None) -> tuple[str, list[Any]]:
    """Return a file's name for messages, and its YAML or JSON documents. Raises `Invalid`."""
    source = InputFile.read(file)
    return source.name, source.documents(dialect)


def read_manifests(file: Path) -> tuple[str, list[Any]]:
    """Return a file's name for messages, and its roles and bindings. Raises `Invalid`."""
    source = InputFile.read(file)
    return source.name, source.manifests()
