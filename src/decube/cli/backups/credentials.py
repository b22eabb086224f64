"""Collects the credentials of a bucket: from a file, the environment, or questions.

They are never arguments, which other users of the machine can read. A provider's default profile
is not used unasked: it often belongs to a person, with far more rights than backups need.
"""

import os
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Final, NamedTuple

from decube.archives.location.credentials import aws_keys_loader, read_aws_addressing
from decube.archives.location.s3_endpoint import ENDPOINT_VARIABLES
from decube.archives.location.variables import (
    GOOGLE_KEY,
    has_credentials,
    select_variables,
    usual_credentials,
)
from decube.cli.backups.credential_files import parse_credentials, with_scheme
from decube.cli.terminal.confirmation import is_interactive
from decube.cli.terminal.inputs import prompt_hidden, read_input
from decube.kit.errors import Invalid, system_reason
from decube.kit.text import decode, expand_home

_FILE_BYTES_MAX: Final = 64 << 10


class BucketAccess(NamedTuple):
    """The variables for a request, and where their credentials come from, for a message."""

    variables: dict[str, str]
    origin: str

    def __repr__(self) -> str:
        return f"BucketAccess({self.origin})"


def collect_credentials(url: str, file: Path | None) -> BucketAccess:
    """Return the variables of a bucket. Those of a file replace the environment's credentials."""
    addressing = select_variables(url, os.environ, with_credentials=False)
    if file is not None:
        variables = select_variables(url, _read_credentials_file(file))
        if variables.keys() & set(ENDPOINT_VARIABLES):
            addressing = {
                n: value for n, value in addressing.items() if n not in ENDPOINT_VARIABLES
            }
        variables = addressing | variables
        if not has_credentials(url, variables):
            needed = " and ".join(usual_credentials(url))
            raise Invalid(f"{file} lacks {needed}", hint="write one NAME=value on each line")
        return BucketAccess(variables, "standard input" if str(file) == "-" else str(file))
    if access := read_environment(url, os.environ):
        return access
    if not is_interactive() or url.startswith("gs://"):
        names = (
            "GOOGLE_APPLICATION_CREDENTIALS"
            if url.startswith("gs://")
            else " and ".join(usual_credentials(url))
        )
        raise Invalid(
            f"there are no credentials for {url}",
            hint=f"set {names} (sudo drops them), or give --credentials-file or --machine-role",
        )
    return BucketAccess(_ask(url, addressing), "your answers")


def read_environment(url: str, environment: Mapping[str, str]) -> BucketAccess | None:
    """Return the credentials that variables have or name; None without any. Raises `Invalid`."""
    variables = select_variables(url, environment)
    if has_credentials(url, variables):
        return BucketAccess(variables, "the environment")
    if url.startswith("gs://") and (file := environment.get("GOOGLE_APPLICATION_CREDENTIALS")):
        return BucketAccess(variables | {GOOGLE_KEY: _read_text(Path(file)).strip()}, file)
    if url.startswith("s3://") and (profile := environment.get("AWS_PROFILE")):
        environment = {"HOME": str(Path.home()), **environment}
        if (load_keys := aws_keys_loader(environment)) is None:
            raise Invalid(f"the profile {profile} of AWS_PROFILE has no access keys")
        names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
        keys = select_variables(url, dict(zip(names, load_keys(), strict=True)))
        addressing = select_variables(url, read_aws_addressing(environment, profile))
        if "AWS_DEFAULT_REGION" in variables:
            addressing.pop("AWS_REGION", None)
        return BucketAccess(addressing | variables | keys, f"the profile {profile}")
    return None


def _read_credentials_file(file: Path) -> dict[str, str]:
    try:
        return parse_credentials(_read_text(file))
    except ValueError as error:
        raise Invalid(f"cannot read {file}: {error}") from None


def _read_text(file: Path) -> str:
    try:
        if str(file) == "-":
            content = read_input()
        else:
            with expand_home(file).open("rb") as opened:
                content = opened.read(_FILE_BYTES_MAX + 1)
        if len(content) > _FILE_BYTES_MAX:
            raise Invalid(f"{file} is too large for a file of credentials")
        return decode(content)
    except OSError as error:
        raise Invalid(f"cannot read {file}: {system_reason(error)}") from error
    except ValueError as error:  # Without its cause, whose text can contain a key.
        raise Invalid(f"cannot read {file}: {error}") from None


def _ask(url: str, addressing: dict[str, str]) -> dict[str, str]:
    questions = {"AZURE_STORAGE_ACCOUNT_NAME": "Storage account"}
    if url.startswith("s3://"):
        questions = {
            "AWS_ENDPOINT_URL": "Endpoint, such as https://s3.example.com (empty for Amazon)",
            "AWS_REGION": "Region (empty for us-east-1)",
        }
    answers = {}
    for name, question in () if addressing else questions.items():
        sys.stderr.write(f"{question}: ")
        sys.stderr.flush()
        answer = sys.stdin.readline().strip()
        answers[name] = with_scheme(answer) if name == "AWS_ENDPOINT_URL" else answer
    answers |= {name: prompt_hidden(f"{name}: ") for name in usual_credentials(url)}
    return addressing | select_variables(url, answers)
