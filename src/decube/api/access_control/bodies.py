"""Bodies of requests and responses about access control.

Roles and bindings have Kubernetes' JSON, so that files for kubectl work. Unknown fields are
rejected where a typo would change the permissions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal

import msgspec
from msgspec import UNSET, UnsetType

from decube.access.authentication.signed_tokens.types import AUDIENCE, TTL_S_DEFAULT
from decube.access.authorization.rules import Rule
from decube.access.authorization.types import AnyBinding, AnyRole, RoleRef, Subject
from decube.api.access_control.types import Allowed, SignedTokenKind, TokenKind, TokenView
from decube.kit.errors import Invalid
from decube.model import selector

if TYPE_CHECKING:
    from decube.objects.kind import Kind


class AccessChange(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The desired state of access control."""

    is_on: bool


class FirstAdministrator(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The name of the first administrator."""

    user: str = "admin"


class TokenCreation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A token to create: for a user, or for an executor or service with that name.

    `labels` are granted to an executor. From then on, no executor can claim them itself.
    With 0 as `expires_in_seconds` it never expires. The default is `access.token_ttl` for a user,
    and else 0.
    """

    name: str
    kind: TokenKind = "user"
    groups: tuple[str, ...] = ()
    note: str = ""
    expires_in_seconds: int | None = None
    labels: dict[str, str] = {}


class SignedTokenCreation(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A signed token to issue: without `name` for yourself."""

    name: str = ""
    kind: SignedTokenKind = "user"
    groups: tuple[str, ...] = ()
    audience: str = AUDIENCE
    expires_in_seconds: int = TTL_S_DEFAULT


class ReceivedToken(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A signed token that a service received, and the audience that names this service."""

    token: str
    audience: str


class TokenCreated(msgspec.Struct, frozen=True):
    """A new token. Only this response contains `token`. `warning` says if it is not stored yet."""

    info: TokenView
    token: str
    warning: str | UnsetType = UNSET


class AdministratorCreated(msgspec.Struct, frozen=True):
    """The first administrator's token. `warning` names data that stays unprotected."""

    info: TokenView
    token: str
    warning: str = ""


class TokenList(msgspec.Struct, frozen=True):
    """A page of tokens, without their secrets.

    `unreadable` is the number of omitted keys whose value is not a token, and `unreadable_names`
    contains the first of them.
    """

    tokens: list[TokenView]
    count: int
    continue_token: str = msgspec.field(name="continue", default="")
    unreadable: int = 0
    unreadable_names: tuple[str, ...] = ()


class RuleList(msgspec.Struct, frozen=True):
    """The rules that a user has in a namespace, or everywhere.

    `namespaces` is the response to `by_namespace`.
    """

    rules: list[Rule]
    namespaces: dict[str, list[Rule]] | msgspec.UnsetType = msgspec.UNSET


class AllowedList(msgspec.Struct, frozen=True):
    """The subjects that may do something."""

    subjects: list[Allowed]


class GrantPreview(msgspec.Struct, frozen=True):
    """How a role would amount to root on the nodes, or "" if no such way is known."""

    root_on_nodes: str


class Granted(msgspec.Struct, frozen=True):
    """The response to a grant: the subject has the role.

    `root_on_nodes` says how the role amounts to root on the nodes, if it does.
    """

    granted: Literal[True] = True
    root_on_nodes: str | msgspec.UnsetType = msgspec.UNSET


class Revoked(msgspec.Struct, frozen=True):
    """The number of bindings from which the subject was removed."""

    revoked: int


class PolicyMetadata(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Metadata as in Kubernetes. Fields that only the server sets are ignored in requests."""

    name: str = ""
    namespace: str = ""
    labels: dict[str, str] = {}
    annotations: dict[str, str] = {}
    uid: str = ""
    resource_version: str = ""
    creation_timestamp: str | None = None


class PolicyRule(Rule, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A rule of a role, which lists what is allowed."""


class PolicySubject(Subject, frozen=True, forbid_unknown_fields=True, omit_defaults=True):
    """A user, a group or a service account."""


# These two keep the names of their released OpenAPI schemas.
class LabelSelector(
    selector.LabelSelector, frozen=True, forbid_unknown_fields=True, omit_defaults=True
):
    """Selects ClusterRoles by their labels. An empty one selects all."""


class AggregationRule(
    msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True, omit_defaults=True
):
    """Selects the ClusterRoles whose rules an aggregated ClusterRole has."""

    cluster_role_selectors: tuple[LabelSelector, ...] = ()


class Policy(
    msgspec.Struct,
    frozen=True,
    kw_only=True,
    rename="camel",
    omit_defaults=True,
    forbid_unknown_fields=True,
):
    """A Role, ClusterRole, RoleBinding or ClusterRoleBinding."""

    api_version: str
    kind: str
    metadata: PolicyMetadata = PolicyMetadata()
    rules: tuple[PolicyRule, ...] | None = None
    aggregation_rule: AggregationRule | None = None
    role_ref: RoleRef | None = None
    subjects: tuple[PolicySubject, ...] | None = None


class PolicyList(msgspec.Struct, frozen=True):
    """A page of roles or bindings."""

    items: list[Policy]
    continue_token: str = msgspec.field(name="continue", default="")


def policy_of(kind: Kind[Any], item: AnyRole | AnyBinding) -> Policy:
    """Convert a stored role or binding to Kubernetes' JSON."""
    content = msgspec.to_builtins(item)
    metadata = content.pop("metadata")
    metadata["resourceVersion"] = str(item.metadata.resource_version)
    fields = {name: value for name, value in content.items() if name not in ("spec", "status")}
    type_meta = {"apiVersion": _api_version(kind), "kind": _api_kind(kind)}
    return msgspec.convert({**type_meta, "metadata": metadata, **fields}, Policy)


def item_of(kind: Kind[Any], policy: Policy, namespace: str, name: str) -> Any:  # noqa: ANN401
    """Convert a request body to a stored object. Raises `Invalid` if it differs from the URL."""
    for field, actual, expected in (
        ("apiVersion", policy.api_version, _api_version(kind)),
        ("kind", policy.kind, _api_kind(kind)),
        ("metadata.name", policy.metadata.name or name, name),
        ("metadata.namespace", policy.metadata.namespace or namespace, namespace),
    ):
        if actual != expected:
            raise Invalid(f"{field} is {actual!a}, not {expected}", field=field)
    content = msgspec.to_builtins(policy)
    fields = {field.encode_name for field in msgspec.structs.fields(kind.type)}
    for field in content.keys() - fields - {"apiVersion", "kind"}:
        raise Invalid(f"a {kind.noun} has no {field}", field=field)
    metadata = {
        "name": name,
        "namespace": namespace,
        "labels": policy.metadata.labels,
        "annotations": policy.metadata.annotations,
    }
    return msgspec.convert({**content, "metadata": metadata}, kind.type)


def _api_version(kind: Kind[Any]) -> str:
    return kind.api.api_version if kind.api else ""


def _api_kind(kind: Kind[Any]) -> str:
    return kind.api.kind if kind.api else ""
