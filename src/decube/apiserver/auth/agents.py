"""The permission of the routes that only the agent of one node may use."""

from __future__ import annotations

from typing import TYPE_CHECKING, Annotated, Final

from decube.access.users import ADMINISTRATORS
from decube.kube.node_users import node_name_of_user
from decube.serving.rest.parameters import Path
from decube.serving.rest.permissions import needs_identity

if TYPE_CHECKING:
    from collections.abc import Mapping

    from decube.access.users import User

NodeName = Annotated[str, Path(example="worker-1")]


def _is_agent_of_node(user: User, path: Mapping[str, str]) -> bool:
    # The agent in a server, and simulated nodes, use the administrator's kubeconfig.
    return node_name_of_user(user) == path["node"] or ADMINISTRATORS in user.groups


AGENT_OF_NODE: Final = needs_identity('the agent of node "{node}"', _is_agent_of_node)
