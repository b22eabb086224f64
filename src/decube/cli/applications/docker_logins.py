"""Reads the user's `docker login` for a registry, from `config.json` or a credential helper."""

import os
import re
import subprocess
from base64 import b64encode
from pathlib import Path
from typing import Final

import msgspec

from decube.cri.image_names import DOCKER_HUB
from decube.kit.errors import Invalid, Unavailable, system_reason
from decube.kit.text import expand_home, read_text

type Login = dict[str, str]
"""An entry of `auths`."""
_HUB_KEY: Final = "https://index.docker.io/v1/"
_FIELDS: Final = ("auth", "username", "password", "identitytoken", "registrytoken")
_HELPER_TIMEOUT_S: Final = 60
"""A helper may ask for the password of a keychain."""


class _Config(msgspec.Struct, rename="camel"):
    auths: dict[str, dict[str, object] | None] | None = None
    creds_store: str | None = None
    cred_helpers: dict[str, str] | None = None


class _HelperResponse(msgspec.Struct, rename="pascal"):
    username: str = ""
    secret: str = ""


def read_login(registry: str) -> Login | None:
    """Return the login to a registry's host, as Docker finds it. Raises `DecubeError`."""
    config, key = _read_config(), _HUB_KEY if registry == DOCKER_HUB else registry
    if helper := (config.cred_helpers or {}).get(key, config.creds_store):
        return _ask_helper(f"docker-credential-{helper}", key)
    for stored_key, entry in (config.auths or {}).items():
        login = {name: str(entry[name]) for name in _FIELDS if entry and entry.get(name)}
        if login and _host_of(stored_key) == _host_of(key):
            return login
    return None


def _host_of(key: str) -> str:
    return re.sub(r"^https?://", "", key).partition("/")[0]


def _read_config() -> _Config:
    file = expand_home(Path(os.environ.get("DOCKER_CONFIG") or "~/.docker")) / "config.json"
    try:
        return msgspec.json.decode(read_text(file).strip() or "{}", type=_Config)
    except FileNotFoundError:
        return _Config()
    except OSError as error:
        raise Unavailable(f"cannot read {file}: {system_reason(error)}") from error
    except ValueError as error:
        raise Invalid(f"{file} is damaged: {error}") from error


def _ask_helper(program: str, key: str) -> Login | None:
    try:
        done = subprocess.run(  # noqa: S603 - the program that the user's configuration names
            [program, "get"],
            input=key.encode(),
            capture_output=True,
            timeout=_HELPER_TIMEOUT_S,
            check=False,
        )
    except OSError as error:
        raise Unavailable(f"cannot run {program}: {system_reason(error)}") from error
    except subprocess.TimeoutExpired:
        raise Unavailable(f"{program} does not respond within {_HELPER_TIMEOUT_S} s") from None
    if done.returncode and b"credentials not found" in done.stdout + done.stderr:
        return None
    if done.returncode:
        raise Unavailable(f"{program} has failed with exit code {done.returncode}")
    try:
        response = msgspec.json.decode(done.stdout, type=_HelperResponse)
    except ValueError:
        raise Unavailable(f"{program} has printed no credentials") from None
    if not response.secret:
        return None
    if response.username == "<token>":
        return {"identitytoken": response.secret}
    return {"auth": b64encode(f"{response.username}:{response.secret}".encode()).decode()}
