"""The user name and group under which the agent of a node authenticates."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final, Protocol

if TYPE_CHECKING:
    from collections.abc import Collection

NODES_GROUP: Final = "system:nodes"
NODE_USER_PREFIX: Final = "system:node:"


class UserInfo(Protocol):
    """An authenticated user, like `user.Info`."""

    @property
    def name(self) -> str:
        """The user name."""
        ...

    @property
    def groups(self) -> Collection[str]:
        """The names of the user's groups."""
        ...


def default_node_name() -> str:
    """Return the hostname as a valid node name."""
    return socket.gethostname().lower().replace("_", "-")


def node_name_of_user(user: UserInfo) -> str:
    """Return the name of the node that a user represents, or "". Like `NodeIdentity`."""
    is_agent = NODES_GROUP in user.groups and user.name.startswith(NODE_USER_PREFIX)
    return user.name.removeprefix(NODE_USER_PREFIX) if is_agent else ""
