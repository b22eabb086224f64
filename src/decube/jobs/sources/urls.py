"""Validates what a source says about its repository: the URL, the ref and the path. No I/O.

A URL must match a narrow grammar. So it cannot name a local path, a remote helper
or an option, and git finds the same host in it as the check of its addresses.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from decube.jobs.file_names import file_name_error
from decube.kit.errors import Invalid
from decube.model.names import quoted

_LENGTH_MAX: Final = 1000
_PORT_MAX: Final = 65535
_DEFAULT_PORTS: Final = {"https": 443, "http": 80, "ssh": 22}
_USER: Final = r"(?P<user>[A-Za-z0-9_][A-Za-z0-9_.-]*)@"
_HOST: Final = r"(?P<host>[A-Za-z0-9][A-Za-z0-9_-]*(?:\.[A-Za-z0-9_-]+)*|\[[0-9A-Fa-f:.]+\])"
_PATH: Final = r"[A-Za-z0-9_~.][A-Za-z0-9_~.%+=@/-]*"
_URL: Final = re.compile(
    rf"(?P<scheme>https?|ssh)://(?:{_USER})?{_HOST}(?::(?P<port>[0-9]{{1,5}}))?(?P<path>/{_PATH})"
)
_SCP_LIKE: Final = re.compile(rf"{_USER}{_HOST}:(?P<path>/?{_PATH})")
_HAS_USER: Final = re.compile(r"https?://[^/]*@")
_INVALID_REF: Final = re.compile(r"^[-/+.]|[ ~^:?*\[\\]|\.\.|@\{|//|/\.|[/.]$")
COMMIT: Final = re.compile(r"[0-9a-f]{40}")


class GitUrl(NamedTuple):
    """A repository's URL. `host` has no brackets."""

    text: str
    scheme: str
    host: str
    port: int


def parse_git_url(url: str) -> GitUrl:
    """Parse an HTTP(S) or SSH URL. Raises `Invalid`, without the URL, which may have a token."""
    if _HAS_USER.match(url):
        raise Invalid(
            "url must not contain a user or a password: give them as username and token",
            field="url",
        )
    match = (_URL.fullmatch(url) or _SCP_LIKE.fullmatch(url)) if len(url) <= _LENGTH_MAX else None
    if match is None:
        raise Invalid(
            "url is not like https://HOST/PATH, ssh://USER@HOST/PATH or USER@HOST:PATH",
            field="url",
            hint="servers read no local paths, and use no other protocol",
        )
    parts = match.groupdict()
    scheme = parts.get("scheme", "ssh")
    port = int(parts.get("port") or _DEFAULT_PORTS[scheme])
    if not 0 < port <= _PORT_MAX:
        raise Invalid(f"the port of url is not between 1 and {_PORT_MAX}", field="url")
    if scheme == "ssh" and not parts["user"]:
        raise Invalid("url needs a user, like ssh://git@HOST/PATH", field="url")
    return GitUrl(url, scheme, parts["host"].strip("[]").lower(), port)


def validate_ref(ref: str) -> None:
    """Validate a branch, a tag or a commit; "" is the default branch. Raises `Invalid`."""
    if len(ref) > _LENGTH_MAX or not ref.isprintable() or _INVALID_REF.search(ref):
        raise Invalid(f"ref {quoted(ref)} is not a branch, a tag or a commit", field="ref")


def normalize_path(path: str) -> str:
    """Return a directory of a repository without outer slashes; "" is its root."""
    return "" if path == "." else path.removeprefix("./").strip("/")


def validate_path(path: str, field: str) -> None:
    """Validate a relative path, or a pattern of paths. Raises `Invalid`."""
    if reason := file_name_error(path):
        raise Invalid(f"{field} {quoted(path)} {reason}", field=field)
