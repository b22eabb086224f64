"""The checks of permissions that depend on the content of a write, and so run in admission."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from decube.access.authorization.types import GROUP as RBAC_GROUP
from decube.access.users import ADMINISTRATORS
from decube.apiserver.auth.signers import CERTIFICATES_GROUP

if TYPE_CHECKING:
    from decube.access.users import User
    from decube.apiserver.auth.access_control import ApiServerAccessControl
    from decube.apiserver.auth.escalation import RbacEscalationChecker
    from decube.apiserver.http.request_info import ResourceRequest
    from decube.registry.options import WriteOptions


def attach_write_checks(
    options: WriteOptions,
    user: User,
    target: ResourceRequest,
    access: ApiServerAccessControl,
    escalation: RbacEscalationChecker,
) -> None:
    """Give a write its user, and callbacks such as the RBAC escalation check."""
    options.user = user
    options.authorize_create = lambda: access.authorize(user, target._replace(verb="create"))
    if target.kind.group == RBAC_GROUP and ADMINISTRATORS not in user.groups:
        options.authorize_grant = partial(escalation.authorize, user, target.name)
    elif target.kind.group == CERTIFICATES_GROUP:
        options.authorize_grant = partial(access.signers.authorize_write, user, target)
    elif target.kind.group_resource == "secrets":
        options.authorize_grant = partial(access.authorize_join_token_secret_write, user)
