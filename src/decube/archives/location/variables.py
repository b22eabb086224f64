"""The variables of a bucket that a cluster stores for all its servers.

Only values count. A variable that names a file, a profile or a metadata service would mean
something else on each server.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.location.credentials import ENDPOINTS
from decube.kit.errors import Invalid

if TYPE_CHECKING:
    from collections.abc import Mapping

GOOGLE_KEY: Final = "GOOGLE_SERVICE_ACCOUNT_KEY"
_VALUE_LENGTH_MAX: Final = 16 << 10
_ENDPOINT: Final = re.compile(r"https?://[^\s/@?#]+(/[^\s?#]*)?")


class _Variables(NamedTuple):
    """The sets of variables of which one gives access, and those that say where the bucket is."""

    credentials: tuple[tuple[str, ...], ...]
    addressing: tuple[str, ...]


_ACCOUNT: Final = "AZURE_STORAGE_ACCOUNT_NAME"
_S3_KEYS: Final = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")
_BY_SCHEME: Final[Mapping[str, _Variables]] = {
    "s3": _Variables(
        (_S3_KEYS, (*_S3_KEYS, "AWS_SESSION_TOKEN")),
        ("AWS_REGION", "AWS_DEFAULT_REGION", "AWS_VIRTUAL_HOSTED_STYLE_REQUEST", *ENDPOINTS["s3"]),
    ),
    "gs": _Variables(((GOOGLE_KEY,),), ENDPOINTS["gs"]),
    "az": _Variables(
        (
            ("AZURE_STORAGE_ACCOUNT_KEY",),
            ("AZURE_STORAGE_ACCESS_KEY",),
            ("AZURE_STORAGE_SAS_KEY",),
            ("AZURE_STORAGE_SAS_TOKEN",),
            ("AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"),
        ),
        (_ACCOUNT, *ENDPOINTS["az"]),
    ),
}
_OF_DIRECTORY: Final = _Variables((), ())


def usual_credentials(url: str) -> tuple[str, ...]:
    """Return the variables that most users of a provider have; none for a directory."""
    return next(iter(_of(url).credentials), ())


def select_variables(
    url: str, environment: Mapping[str, str], *, with_credentials: bool = True
) -> dict[str, str]:
    """Return those variables of an environment that the location uses."""
    known = _of(url)
    groups = (*known.credentials, known.addressing) if with_credentials else (known.addressing,)
    values = {name: environment.get(name, "").strip() for group in groups for name in group}
    return {name: value for name, value in values.items() if value}


def has_credentials(url: str, variables: Mapping[str, str]) -> bool:
    """Return whether the variables include a whole set of credentials."""
    return any(all(map(variables.get, group)) for group in _of(url).credentials)


def validate_variables(url: str, variables: Mapping[str, str], *, with_credentials: bool) -> None:
    """Raise `Invalid`, whose text has no value, unless a server can use exactly these variables."""
    known = select_variables(url, variables, with_credentials=with_credentials)
    for name, value in variables.items():
        if name not in known:
            raise Invalid(f"{name[:64]!r} is empty, or does not apply here", field="variables")
        if len(value) > _VALUE_LENGTH_MAX or not (name == GOOGLE_KEY or value.isprintable()):
            raise Invalid(f"{name} is too long, or has a line break", field="variables")
        if any(name in names for names in ENDPOINTS.values()) and not _ENDPOINT.fullmatch(value):
            raise Invalid(
                f"{name} is not a URL such as https://s3.example.com, without a user",
                field="variables",
            )
    if with_credentials and usual_credentials(url) and not has_credentials(url, variables):
        needed = " and ".join(usual_credentials(url))
        raise Invalid(f"{url} needs credentials: {needed}", field="variables")


def _of(url: str) -> _Variables:
    return _BY_SCHEME.get(url.partition("://")[0], _OF_DIRECTORY)
