"""The user name and groups that a service account has in authorization."""

from __future__ import annotations

from decube.access.users import groups_of_user


def service_account_user_name(namespace: str, name: str) -> str:
    """Return the user name of a service account."""
    return f"system:serviceaccount:{namespace}:{name}"


def service_account_groups(namespace: str) -> tuple[str, ...]:
    """Return the groups of the service accounts of a namespace."""
    return groups_of_user(("system:serviceaccounts", f"system:serviceaccounts:{namespace}"))
