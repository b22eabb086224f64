"""The output of `decube certs`."""

from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any, Literal

from decube.cli.options import OUTPUT
from decube.cli.output import print_line, print_object
from decube.cli.table import print_table

if TYPE_CHECKING:
    from datetime import datetime

    from decube.kit.crypto.certificates import CertificateFacts

Form = Annotated[
    Literal["table", "json", "yaml"],
    OUTPUT,
]


def print_written(paths: Sequence[Path], output: Form) -> None:
    """Print the written files."""
    if output != "table":
        print_object({"written": [str(path) for path in paths]}, output)
        return
    for path in paths:
        print_line(f"{path} written")


def print_certificates(found: "Sequence[CertificateFacts]", output: Form) -> None:
    """Print certificates in their order."""
    from decube.kit.clock import SystemClock

    now = SystemClock().now()
    described = [_describe(facts, now) for facts in found]
    if output != "table":
        print_object(described, output)
        return
    for place, one in enumerate(described):
        if place:
            print_line("")
        print_table(("FIELD", "VALUE"), [(field, _text(value)) for field, value in one.items()])


def _describe(facts: "CertificateFacts", now: "datetime") -> dict[str, Any]:
    from decube.model.timestamps import rfc3339

    return {
        "subject": facts.subject,
        "names": list(facts.names),
        "issuer": facts.issuer,
        "not_before": rfc3339(facts.not_before),
        "not_after": rfc3339(facts.not_after),
        "days_left": facts.left(now).days,
        "is_ca": facts.is_authority,
        "key_usage": list(facts.usages),
        "purposes": list(facts.purposes),
        "key": facts.key,
        "serial": facts.serial,
        "sha256": facts.fingerprint,
    }


def _text(value: object) -> str:
    if isinstance(value, list):
        return ", ".join(value) or "-"
    if isinstance(value, bool):
        return "yes" if value else "no"
    return str(value)
