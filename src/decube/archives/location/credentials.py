"""Selects the credentials for a bucket from environment variables.

Without any, obstore asks the cloud's metadata service at its fixed address. Outside that cloud the
request hangs, or reaches another machine. So the server asks it only if a setting or a variable of
the provider selects it (docs/internals/design/0011-metadata-needs-permission.md).
"""

from __future__ import annotations

import configparser
import re
from pathlib import Path
from typing import TYPE_CHECKING, Final, NamedTuple

from decube.archives.location.s3_endpoint import ENDPOINT_VARIABLES
from decube.kit.errors import Invalid, Unauthenticated
from decube.kit.presence import path_exists
from decube.kit.text import read_text

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

METADATA_SETTING: Final = "snapshot.metadata_credentials"
METADATA_VARIABLE: Final = "DECUBE_SNAPSHOT_METADATA_CREDENTIALS"

ENDPOINTS: Final[Mapping[str, tuple[str, ...]]] = {
    "s3": ENDPOINT_VARIABLES,
    "gs": ("GOOGLE_BASE_URL",),
    "az": ("AZURE_STORAGE_ENDPOINT", "AZURE_ENDPOINT"),
}
"""The variables that name another server than the provider's usual one."""

_AWS_METADATA_DISABLED: Final = "AWS_EC2_METADATA_DISABLED"
_TRUE: Final = ("1", "true", "on", "yes", "y", "t")
_FALSE: Final = ("0", "false", "off", "no", "n")


class _ProviderVariables(NamedTuple):
    """A cloud provider's variables for credentials, and for its metadata service.

    Each entry of `credentials` names variables that must all be set.
    """

    credentials: tuple[tuple[str, ...], ...]
    metadata: tuple[str, ...]
    example: str


# They mirror how obstore chooses.
_PROVIDERS: Final[Mapping[str, _ProviderVariables]] = {
    "s3": _ProviderVariables(
        credentials=(
            ("AWS_ACCESS_KEY_ID",),
            ("AWS_SECRET_ACCESS_KEY",),
            ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
            ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
            (
                "AWS_CONTAINER_CREDENTIALS_FULL_URI",
                "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
            ),
            ("AWS_SKIP_SIGNATURE",),
        ),
        metadata=("AWS_METADATA_ENDPOINT", "AWS_EC2_METADATA_SERVICE_ENDPOINT"),
        example="AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
    ),
    "gs": _ProviderVariables(
        credentials=(
            ("SERVICE_ACCOUNT",),
            ("GOOGLE_SERVICE_ACCOUNT",),
            ("GOOGLE_SERVICE_ACCOUNT_PATH",),
            ("GOOGLE_SERVICE_ACCOUNT_KEY",),
            ("GOOGLE_APPLICATION_CREDENTIALS",),
            ("GOOGLE_BEARER_TOKEN",),
            ("GOOGLE_SKIP_SIGNATURE",),
        ),
        metadata=("GCE_METADATA_HOST", "GCE_METADATA_ROOT", "GCE_METADATA_IP"),
        example="GOOGLE_APPLICATION_CREDENTIALS",
    ),
    "az": _ProviderVariables(
        credentials=(
            ("AZURE_STORAGE_TOKEN",),
            ("AZURE_STORAGE_ACCOUNT_KEY",),
            ("AZURE_STORAGE_ACCESS_KEY",),
            ("AZURE_STORAGE_MASTER_KEY",),
            ("AZURE_STORAGE_SAS_KEY",),
            ("AZURE_STORAGE_SAS_TOKEN",),
            ("AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_FEDERATED_TOKEN_FILE"),
            ("AZURE_CLIENT_ID", "AZURE_TENANT_ID", "AZURE_CLIENT_SECRET"),
            (
                "AZURE_STORAGE_CLIENT_ID",
                "AZURE_STORAGE_TENANT_ID",
                "AZURE_STORAGE_CLIENT_SECRET",
            ),
            ("AZURE_FABRIC_SESSION_TOKEN",),
            ("AZURE_USE_AZURE_CLI",),
            ("AZURE_STORAGE_USE_EMULATOR",),
            ("AZURE_SKIP_SIGNATURE",),
            ("AZURE_CREDENTIAL_TYPE",),
        ),
        metadata=("AZURE_MSI_ENDPOINT", "AZURE_IDENTITY_ENDPOINT", "IDENTITY_ENDPOINT"),
        example="AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY",
    ),
}


class AwsKeys(NamedTuple):
    """AWS access keys that sign S3 requests. `session_token` is "" for long-term keys."""

    access_key_id: str
    secret_access_key: str
    session_token: str


def missing_credentials_error(
    scheme: str, url: str, environment: Mapping[str, str], *, metadata_allowed: bool
) -> Unauthenticated | None:
    """Return the error for a bucket without credentials, None if there are any."""
    provider = _PROVIDERS[scheme]
    if _are_variables_set(provider.credentials, environment) or _has_credentials_file(
        scheme, environment
    ):
        return None
    if _allows_machine_role(scheme, environment, metadata_allowed=metadata_allowed):
        return None
    if scheme == "s3" and environment.get(_AWS_METADATA_DISABLED):
        return Unauthenticated(
            f"no credentials for {url}: AWS_EC2_METADATA_DISABLED forbids the role of this machine",
            hint=f"set {provider.example}",
        )
    return Unauthenticated(
        f"no credentials for {url}: set {provider.example}, or {METADATA_SETTING} to true to use "
        "the role that the cloud gives to this machine",
        hint=f"commands that use no server read {METADATA_VARIABLE}=true",
    )


def credentials_example(scheme: str) -> str:
    """Return the provider's usual credential variables, for error messages."""
    return _PROVIDERS[scheme].example


def endpoint_of(url: str, environment: Mapping[str, str]) -> str:
    """Return the server or account that tells buckets of one name apart, without a password."""
    scheme = url.partition("://")[0]
    accounts = ("AZURE_STORAGE_ACCOUNT_NAME",) if scheme == "az" else ()
    endpoint = next(filter(None, map(environment.get, (*ENDPOINTS.get(scheme, ()), *accounts))), "")
    return re.sub(r"(?<=://).*@", "", endpoint).rstrip("/")


def allows_metadata_credentials(environment: Mapping[str, str]) -> bool:
    """Read `snapshot.metadata_credentials` from the environment, for offline commands."""
    return environment.get(METADATA_VARIABLE, "").strip().lower() in _TRUE


def aws_keys_loader(
    environment: Mapping[str, str], *, metadata_allowed: bool = False
) -> Callable[[], AwsKeys] | None:
    """Return a function that reads the AWS access keys; None for roles and anonymous access.

    Keys of a profile are read each time, because other tools renew them in the file. The role
    of the machine, if it is allowed, precedes those in AWS' configuration.
    """
    names = ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN")
    access_key, secret_key, token = (environment.get(name, "") for name in names)
    if access_key and secret_key:
        keys = AwsKeys(access_key, secret_key, token)
        return lambda: keys
    has_role = _allows_machine_role("s3", environment, metadata_allowed=metadata_allowed)
    if (
        _are_variables_set(_PROVIDERS["s3"].credentials, environment)
        or _read_aws_profile_keys(environment, reads_config=not has_role) is None
    ):
        return None

    def read() -> AwsKeys:
        profile_keys = _read_aws_profile_keys(environment, reads_config=not has_role)
        if profile_keys is None:
            raise Unauthenticated(f"{_aws_credentials_file_path(environment)} has no keys any more")
        return profile_keys

    return read


def read_aws_addressing(environment: Mapping[str, str], profile: str) -> dict[str, str]:
    """Return the region and the endpoint of a profile, as variables. Raises `Invalid`."""
    credentials = _read_ini(_aws_credentials_file_path(environment)).get(profile, {})
    section = {**_read_aws_config_section(environment, profile), **credentials}
    return {f"AWS_{key.upper()}": section.get(key, "") for key in ("region", "endpoint_url")}


def _allows_machine_role(
    scheme: str, environment: Mapping[str, str], *, metadata_allowed: bool
) -> bool:
    if scheme == "s3" and (disabled := environment.get(_AWS_METADATA_DISABLED)):
        return disabled.lower() in _FALSE
    return metadata_allowed or any(map(environment.get, _PROVIDERS[scheme].metadata))


def _are_variables_set(
    credentials: Iterable[tuple[str, ...]], environment: Mapping[str, str]
) -> bool:
    """Return whether any group of variables is fully set; `auto` and `false` count as unset."""
    return any(
        all(environment.get(name, "").lower() not in ("", "auto", *_FALSE) for name in together)
        for together in credentials
    )


def _has_credentials_file(scheme: str, environment: Mapping[str, str]) -> bool:
    if scheme == "s3":
        return _read_aws_profile_keys(environment, reads_config=True) is not None
    home = environment.get("HOME", "")
    login = Path(home) / ".config" / "gcloud" / "application_default_credentials.json"
    return scheme == "gs" and bool(home) and path_exists(login)


def _aws_credentials_file_path(environment: Mapping[str, str]) -> Path:
    return _aws_file(environment, "AWS_SHARED_CREDENTIALS_FILE", "credentials")


def _aws_file(environment: Mapping[str, str], variable: str, name: str) -> Path:
    path = Path(environment.get(variable) or f"~/.aws/{name}")
    return Path(environment.get("HOME", ""), *path.parts[1:]) if path.parts[:1] == ("~",) else path


def _read_aws_profile_keys(environment: Mapping[str, str], *, reads_config: bool) -> AwsKeys | None:
    """Read the profile's keys in AWS' credentials file, or else in its configuration, as botocore.

    Unlike `AWS_PROFILE`, an `AWS_DEFAULT_PROFILE` without keys leaves those of `default`.
    Raises `Invalid`.
    """
    profile = environment.get("AWS_PROFILE") or environment.get("AWS_DEFAULT_PROFILE") or "default"
    sections = _read_ini(_aws_credentials_file_path(environment))
    keys = _aws_keys_of(sections.get(profile, {}))
    if keys is None and reads_config:
        keys = _aws_keys_of(_read_aws_config_section(environment, profile))
    if keys is None and not environment.get("AWS_PROFILE"):
        keys = _aws_keys_of(sections.get("default", {}))
    return keys


def _read_aws_config_section(environment: Mapping[str, str], profile: str) -> Mapping[str, str]:
    try:
        sections = _read_ini(_aws_file(environment, "AWS_CONFIG_FILE", "config"))
    except Invalid:
        return {}  # It rarely has keys, and must not keep a role from being used.
    for title, section in sections.items():
        kind, _, name = title.partition(" ")
        is_named = kind == "profile" and name.strip().strip("\"'") == profile
        if (is_named or title == profile == "default") and "role_arn" not in section:
            return section
    return {}


def _read_ini(path: Path) -> Mapping[str, Mapping[str, str]]:
    """Return the sections of a file; none if it cannot be opened. Raises `Invalid`."""
    parser = configparser.RawConfigParser()
    try:
        parser.read_file(read_text(path).splitlines())
    except OSError:
        return {}
    except (configparser.Error, ValueError) as error:
        # Without the cause, whose text can contain a key.
        raise Invalid(f"cannot read the credentials file {path}: {type(error).__name__}") from error
    return {title: parser[title] for title in parser.sections()}


def _aws_keys_of(section: Mapping[str, str]) -> AwsKeys | None:
    access_key, secret_key = section.get("aws_access_key_id"), section.get("aws_secret_access_key")
    token = section.get("aws_session_token") or section.get("aws_security_token", "")
    return AwsKeys(access_key, secret_key, token) if access_key and secret_key else None
