"""Reads a bucket's credentials from a file, as providers offer it and as other tools keep it.

No message of an error contains a value.
"""

import csv
import json
import re
from collections.abc import Mapping
from typing import Final

from decube.archives.location.variables import GOOGLE_KEY

_ASSIGNMENT: Final = re.compile(
    r"""^[^\S\n]*(?:(?:export|set)[^\S\n]+|\$env:)?(?P<name>\w+)[^\S\n]*[=:][^\S\n]*"""
    r"""(?:'(?P<single>[^']*)'|"(?P<double>[^"\n]*)"|(?P<bare>[^\s#].*?)(?=\s+#|$))""",
    re.MULTILINE | re.IGNORECASE,
)
_S3_NAMES: Final = {
    "accesskeyid": "AWS_ACCESS_KEY_ID",
    "accesskey": "AWS_ACCESS_KEY_ID",
    "secretaccesskey": "AWS_SECRET_ACCESS_KEY",
    "secretkey": "AWS_SECRET_ACCESS_KEY",
    "sessiontoken": "AWS_SESSION_TOKEN",
    "region": "AWS_REGION",
    "defaultregion": "AWS_REGION",
    "endpointurl": "AWS_ENDPOINT_URL",
    "endpoint": "AWS_ENDPOINT_URL",
    "hostbase": "AWS_ENDPOINT_URL",
}
"""The names of AWS, MinIO, rclone and s3cmd: only their letters, and without `aws`."""


def parse_credentials(text: str) -> dict[str, str]:
    """Return the variables of JSON, of a table, or of assignments. Raises `ValueError`."""
    text = "\n".join(text.strip().splitlines())
    if text.startswith("{"):
        return _with_usual_names(_parse_json(text)) | {GOOGLE_KEY: text}
    if sum(line.lstrip().startswith("[") for line in text.splitlines()) > 1:
        raise ValueError("it has several profiles: copy one to a file of its own")
    assigned = {
        found["name"]: found["single"] or found["double"] or found["bare"] or ""
        for found in _ASSIGNMENT.finditer(text)
    }
    return _with_usual_names(assigned | _parse_table(text))


def with_scheme(endpoint: str) -> str:
    """Return the URL of an endpoint, of which providers often show only the host."""
    return endpoint if "://" in endpoint or not endpoint else f"https://{endpoint}"


def _parse_json(text: str) -> dict[str, str]:
    """Return the texts of all objects, also of nested ones."""
    found: dict[str, str] = {}

    def collect(fields: dict[str, object]) -> None:
        found.update({name: value for name, value in fields.items() if isinstance(value, str)})

    try:
        json.loads(text, object_hook=collect)
    except json.JSONDecodeError as error:
        raise ValueError(f"line {error.lineno} is not valid JSON") from None
    return found


def _parse_table(text: str) -> dict[str, str]:
    """Return the row of a table from AWS' console by its headings; nothing for another text."""
    for delimiter in ",;\t":
        lines = csv.reader(text.splitlines(), delimiter=delimiter, skipinitialspace=True)
        rows = [row for row in lines if any(map(str.strip, row))]
        for number, headings in enumerate(rows):
            if len(headings) > 1 and "secretaccesskey" in map(_letters_of, headings):
                if len(values := rows[number + 1 :]) != 1:
                    raise ValueError("its table must have one row below the headings")
                return dict(zip(headings, values[0], strict=False))
    return {}


def _with_usual_names(values: Mapping[str, str]) -> dict[str, str]:
    """Return the values by the names of their variables. Such a name precedes another one."""
    exact = {name.upper(): value.strip() for name, value in values.items()}
    known = (name for name in exact if _letters_of(name) in _S3_NAMES)
    variables = {_S3_NAMES[_letters_of(name)]: exact[name] for name in known} | exact
    for name in variables.keys() & {"AWS_ENDPOINT_URL", "AWS_ENDPOINT"}:
        variables[name] = with_scheme(variables[name])
    return variables


def _letters_of(name: str) -> str:
    return re.sub("[^a-z0-9]", "", name.lower()).removeprefix("aws")
