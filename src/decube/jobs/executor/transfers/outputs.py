"""Parses the file `$DECUBE_OUTPUTS`, and masks secrets in its values. No I/O.

    VERSION=1.2
    NOTES<<END
    several
    lines
    END

The syntax is that of `$GITHUB_OUTPUT`. Nothing is unquoted or expanded, and the last value of a
name counts. Errors name a line but never quote it, because it may contain a secret.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from decube.jobs.executor.supervisor.masking import SecretMasker
from decube.jobs.types import OUTPUT_NAME, OUTPUTS_BYTES_MAX, OUTPUTS_MAX
from decube.kit.errors import Invalid
from decube.kit.secret_encodings import secret_encodings
from decube.kit.text import decode

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

_ASSIGNMENT: Final = re.compile(rf"({OUTPUT_NAME.pattern})(?:=(.*)|<<(.+))")


def parse_outputs(content: bytes) -> dict[str, str]:
    """Return the values by name. Raises `Invalid`."""
    if len(content) > OUTPUTS_BYTES_MAX:
        raise Invalid(
            f"$DECUBE_OUTPUTS has more than {OUTPUTS_BYTES_MAX} bytes: pass a file instead"
        )
    lines = enumerate(_decode_text(content).split("\n"), 1)
    values = {}
    for number, line in lines:
        if not line.strip():
            continue
        match = _ASSIGNMENT.fullmatch(line)
        if match is None:
            raise Invalid(f"line {number} of $DECUBE_OUTPUTS is neither NAME=value nor NAME<<END")
        name, value, delimiter = match.groups()
        values[name] = value if delimiter is None else _read_block(lines, delimiter, number)
    if len(values) > OUTPUTS_MAX:
        raise Invalid(f"$DECUBE_OUTPUTS has more than {OUTPUTS_MAX} values")
    return values


def _decode_text(content: bytes) -> str:
    if b"\0" in content:
        raise Invalid(
            "$DECUBE_OUTPUTS has a zero byte, which no variable can have: if the file is UTF-16, "
            "write it as UTF-8"
        )
    if b"\n" not in content and content.endswith(b"\r") and content.count(b"\r") > 1:
        raise Invalid("the lines of $DECUBE_OUTPUTS end with CR: use LF or CRLF")
    if content.count(b"\n") == content.count(b"\r\n"):  # Otherwise a CR is part of a value.
        content = content.replace(b"\r\n", b"\n")
    try:
        return decode(content)
    except ValueError as error:
        raise Invalid("$DECUBE_OUTPUTS is not UTF-8: pass a file instead") from error


def _read_block(lines: Iterable[tuple[int, str]], delimiter: str, first: int) -> str:
    block: list[str] = []
    for _, line in lines:
        if line == delimiter:
            return "\n".join(block)
        block.append(line)
    is_mixed = delimiter.rstrip("\r") in (line.rstrip("\r") for line in block)
    raise Invalid(
        f"the value that begins in line {first} of $DECUBE_OUTPUTS has no closing line"
        + (" with the same line ending: the file mixes LF and CRLF" if is_mixed else "")
    )


def mask_values(values: Mapping[str, str], secrets: Iterable[str]) -> dict[str, str]:
    """Replace secrets with `***`, in all the encodings in which logs mask them."""
    encodings = secret_encodings(secrets)
    masked = {}
    for name, value in values.items():
        masker = SecretMasker(encodings)
        masked[name] = (masker.feed(value.encode()) + masker.finish()).decode(errors="replace")
    return masked
