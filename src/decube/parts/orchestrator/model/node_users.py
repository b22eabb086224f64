"""The user name and group under which the agent of a node authenticates."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from decube.access.users import User

NODES_GROUP: Final = "system:nodes"
NODE_USER_PREFIX: Final = "system:node:"


def node_of(user: User) -> str:
    """Return the name of the node that a user represents, or "". Like `NodeIdentity`."""
    is_agent = NODES_GROUP in user.groups and user.name.startswith(NODE_USER_PREFIX)
    return user.name.removeprefix(NODE_USER_PREFIX) if is_agent else ""
