"""The RBAC types of Kubernetes: roles and bindings.

A role is a list of rules. A binding gives the rules of a role to subjects: in one namespace
(RoleBinding), or in all and for resources without namespaces (ClusterRoleBinding). A RoleBinding
can name a ClusterRole too, and then gives its rules in the binding's namespace only.
"""

from __future__ import annotations

from typing import Final

import msgspec

from decube.access.authorization.rules import Rule  # noqa: TC001 - msgspec reads the annotations
from decube.access.users import SERVICE_ACCOUNT_PREFIX
from decube.model.metadata import Resource
from decube.model.selector import LabelSelector

GROUP: Final = "rbac.authorization.k8s.io"


class AggregationRule(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """Selects the ClusterRoles whose rules an aggregated ClusterRole has."""

    cluster_role_selectors: tuple[LabelSelector, ...] = ()


class Role(Resource, frozen=True, rename="camel", omit_defaults=True):
    """Rules for one namespace. Go clients encode an empty `rules` as null."""

    rules: tuple[Rule, ...] | None = ()


class ClusterRole(Resource, frozen=True, rename="camel", omit_defaults=True):
    """Rules for all namespaces, and for resources without one."""

    rules: tuple[Rule, ...] | None = ()
    aggregation_rule: AggregationRule | None = None


class RoleRef(msgspec.Struct, frozen=True, rename="camel"):
    """The role of a binding: a Role or a ClusterRole."""

    kind: str = ""
    name: str = ""
    api_group: str = GROUP


class Subject(msgspec.Struct, frozen=True, rename="camel", omit_defaults=True):
    """A User, Group or ServiceAccount. Only the last one has a namespace."""

    kind: str
    name: str
    api_group: str = ""
    namespace: str = ""

    def account_namespace(self, binding_namespace: str) -> str:
        """Return the namespace of a service account, and "" for a user or group."""
        return (self.namespace or binding_namespace) if self.kind == "ServiceAccount" else ""

    def key(self, binding_namespace: str = "") -> str:
        """Return the index key under which this subject's bindings are found."""
        if self.kind == "Group":
            return f"group {self.name}"
        if self.kind == "ServiceAccount":
            namespace = self.account_namespace(binding_namespace)
            return f"user {SERVICE_ACCOUNT_PREFIX}{namespace}:{self.name}"
        return f"user {self.name}"


class RoleBinding(Resource, frozen=True, rename="camel", omit_defaults=True):
    """Gives subjects the rules of a role, in the namespace of the binding."""

    role_ref: RoleRef = RoleRef()
    subjects: tuple[Subject, ...] | None = ()


class ClusterRoleBinding(Resource, frozen=True, rename="camel", omit_defaults=True):
    """Gives subjects the rules of a ClusterRole everywhere."""

    role_ref: RoleRef = RoleRef()
    subjects: tuple[Subject, ...] | None = ()


AnyRole = Role | ClusterRole
AnyBinding = RoleBinding | ClusterRoleBinding
