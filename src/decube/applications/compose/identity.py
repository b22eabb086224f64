"""Translates `user` and `group_add`. A pod can have only numbers, and the image knows the names."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    from decube.applications.compose.project import Findings, Service
    from decube.client.kubernetes.resource import Object

_PASSWD_FIELDS: Final = 7
_GROUP_FIELDS: Final = 4


class Accounts(NamedTuple):
    """The numbers of an image's users and groups, by name."""

    users: dict[str, int]
    groups: dict[str, int]


class Identity(NamedTuple):
    """The fields of security contexts that say as whom a container runs."""

    container: Object
    supplemental_groups: list[int]


def has_names(service: Service) -> bool:
    """Return whether a service names a user or group that only its image can resolve."""
    names = (*service.model.get("user", "").split(":"), *service.model.get("group_add", ()))
    return any(name not in ("", "root") and not str(name).isdecimal() for name in names)


def translate_identity(service: Service, accounts: Accounts | None, findings: Findings) -> Identity:
    """Return as whom a service runs. `accounts` is None as long as its image was not asked."""

    def number(name: str, key: str, known: dict[str, int]) -> int | None:
        if name.isdecimal() or name == "root":
            return 0 if name == "root" else int(name)
        if name and accounts and name not in known:
            findings.error(service.path(key), f"its image has no user or group {name}")
        return known.get(name)

    users, groups = accounts or Accounts({}, {})
    user, _, group = service.model.get("user", "").partition(":")
    container: Object = {
        "runAsUser": number(user, "user", users),
        "runAsGroup": number(group, "user", groups),
    }
    if user and container["runAsUser"] is None:
        container["runAsNonRoot"] = True  # printed objects must not run as root instead
    added = (number(str(name), "group_add", groups) for name in service.model.get("group_add", ()))
    return Identity(container, [gid for gid in added if gid is not None])


def parse_accounts(text: str) -> Accounts:
    """Parse the lines of `/etc/passwd` and `/etc/group`, which differ in their number of fields."""
    rows = [line.split(":") for line in reversed(text.splitlines())]
    users, groups = (
        {row[0]: int(row[2]) for row in rows if len(row) == count and row[2].isdecimal()}
        for count in (_PASSWD_FIELDS, _GROUP_FIELDS)
    )
    return Accounts(users, groups)
