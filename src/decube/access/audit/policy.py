"""The audit policy: selects the level at which each request is logged.

A policy has the shape of Kubernetes' audit Policy: the first rule that matches decides the level,
and requests without one are not logged.
https://kubernetes.io/docs/tasks/debug/debug-cluster/audit/

    rules:
    - level: None
      users: [prometheus]
      verbs: [get]
    - level: Request
      resources: [{group: decube, resources: [jobs, "runs/*"]}]
    - level: Metadata
"""

from __future__ import annotations

from enum import IntEnum
from typing import TYPE_CHECKING, Final, Literal

import msgspec

from decube.access.authorization.rules import url_matches
from decube.access.permissions import GROUP, PUBLIC
from decube.kit.errors import Invalid
from decube.kit.text import read_text

if TYPE_CHECKING:
    from pathlib import Path

    from decube.access.permissions import Attributes
    from decube.access.users import User

Stage = Literal["response-started", "response-complete"]
"""Requests have one entry, at their end. Streams also have one when they start."""

_ALL: Final = "*"
_API_VERSION: Final = "audit.k8s.io/v1"


class Level(IntEnum):
    """The audit level: nothing, metadata, also the request body, or both bodies."""

    NONE = 0
    METADATA = 1
    REQUEST = 2
    REQUEST_RESPONSE = 3


_LEVELS: Final = {
    "None": Level.NONE,
    "Metadata": Level.METADATA,
    "Request": Level.REQUEST,
    "RequestResponse": Level.REQUEST_RESPONSE,
}
_STAGES: Final = {
    "response-started": "ResponseStarted",
    "response-complete": "ResponseComplete",
}
_StageName = Literal["RequestReceived", "ResponseStarted", "ResponseComplete", "Panic"]

_SECRET_CONTENT: Final = frozenset(
    {
        ("", "secrets"),
        ("", "serviceaccounts/token"),
        ("authentication.k8s.io", "tokenreviews"),
        # The web page's sign-in codes are issued under this permission.
        ("authentication.k8s.io", "selfsubjectreviews"),
        # Servers send the whole store to their standbys, with a secret of their own.
        (PUBLIC.group, PUBLIC.resource),
        (GROUP, "jobs/secrets"),
        (GROUP, "jobsources"),
        (GROUP, "sharedsecrets"),
        (GROUP, "keys"),
        (GROUP, "backuplocation"),
        (GROUP, "clustersecret"),
        # A run can have secret parameters, which schedules store and executors receive.
        (GROUP, "runs"),
        (GROUP, "schedules"),
        (GROUP, "triggers"),
        (GROUP, "executors"),
        (GROUP, "signedtokens"),
        (GROUP, "signingkeys"),
        (GROUP, "tokens"),
        (GROUP, "snapshots/archive"),
    }
)
"""Group and resource of requests whose bodies are secrets. They are never logged."""


class _PolicyStruct(msgspec.Struct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """The base of all structs of a policy file."""


class AuditResources(_PolicyStruct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Selects resources of an API group, like `GroupResources`. Empty lists match everything."""

    group: str = ""
    resources: tuple[str, ...] = ()
    resource_names: tuple[str, ...] = ()

    def matches(self, action: Attributes) -> bool:
        """Return whether a request's resource is one of the selected resources."""
        permission = action.permission
        if permission.group != self.group:
            return False
        if self.resource_names and action.name not in self.resource_names:
            return False
        resource, _, subresource = permission.resource.partition("/")
        names = {_ALL, permission.resource, f"{resource}/{_ALL}"}
        if subresource:
            names.add(f"{_ALL}/{subresource}")
        return not self.resources or not names.isdisjoint(self.resources)


class AuditRule(
    _PolicyStruct,
    frozen=True,
    forbid_unknown_fields=True,
    rename={
        "user_groups": "userGroups",
        "non_resource_urls": "nonResourceURLs",
        "omit_stages": "omitStages",
        "omit_managed_fields": "omitManagedFields",
    },
):
    """A level and the requests that get it, like the audit `PolicyRule`. Empty lists match all.

    `managedFields` of objects are never logged, whatever `omitManagedFields` says.
    """

    level: Literal["None", "Metadata", "Request", "RequestResponse"]
    users: tuple[str, ...] = ()
    user_groups: tuple[str, ...] = ()
    verbs: tuple[str, ...] = ()
    resources: tuple[AuditResources, ...] = ()
    namespaces: tuple[str, ...] = ()
    non_resource_urls: tuple[str, ...] = ()
    omit_stages: tuple[_StageName, ...] = ()
    omit_managed_fields: bool = True

    def matches(self, user: User, action: Attributes) -> bool:
        """Return whether the rule matches a request."""
        if self.users and user.name not in self.users:
            return False
        if self.user_groups and not any(group in self.user_groups for group in user.groups):
            return False
        if self.verbs and action.permission.verb not in self.verbs:
            return False
        if self.namespaces or self.resources:
            return not action.path and self._matches_resource(action)
        return not self.non_resource_urls or self._matches_url(action.path)

    def _matches_resource(self, action: Attributes) -> bool:
        if self.namespaces and action.namespace not in self.namespaces:
            return False
        return not self.resources or any(selector.matches(action) for selector in self.resources)

    def _matches_url(self, path: str) -> bool:
        return bool(path) and any(url_matches(url, path) for url in self.non_resource_urls)


class AuditPolicy(_PolicyStruct, frozen=True, rename="camel", forbid_unknown_fields=True):
    """Kubernetes' audit `Policy`: an ordered list of rules."""

    rules: tuple[AuditRule, ...]
    omit_stages: tuple[_StageName, ...] = ()
    omit_managed_fields: bool = True
    api_version: Literal["audit.k8s.io/v1"] = _API_VERSION
    kind: Literal["Policy"] = "Policy"
    metadata: dict[str, object] = {}

    def level_of(self, user: User, action: Attributes, stage: Stage = "response-complete") -> Level:
        """Return the audit level of a request."""
        for rule in self.rules:
            if rule.matches(user, action):
                name = _STAGES[stage]
                if name in rule.omit_stages or name in self.omit_stages:
                    return Level.NONE
                level = _LEVELS[rule.level]
                if level > Level.METADATA and _has_secret_content(action):
                    return Level.METADATA
                return level
        return Level.NONE

    @property
    def has_bodies(self) -> bool:
        """Whether the policy logs the body of at least some requests."""
        return any(_LEVELS[rule.level] > Level.METADATA for rule in self.rules)


def default_policy(level: str) -> AuditPolicy:
    """Return the default policy: all requests except public pages, at the configured level."""
    names = {name.lower(): name for name in _LEVELS}
    public = AuditResources(PUBLIC.group, (PUBLIC.resource,))
    return AuditPolicy(
        (
            AuditRule("None", resources=(public,)),
            AuditRule(names[level.replace("-", "")]),  # type: ignore[arg-type]
        )
    )


def read_policy(path: Path) -> AuditPolicy:
    """Read a policy file. Raises `Invalid`, naming the invalid field."""
    from decube.kit.documents.yaml_reader import parse_document  # noqa: PLC0415 - only for a file

    field = "access.audit.policy_file"
    try:
        return msgspec.convert(parse_document(read_text(path)), AuditPolicy)
    except OSError as error:
        raise Invalid(f"cannot read {path}: {error.strerror}", field=field) from error
    except ValueError as error:
        is_wrong_field = isinstance(error, msgspec.ValidationError)
        reason = str(error).replace("`", "") if is_wrong_field else str(error)
        raise Invalid(f"{path} is not an audit policy: {reason}", field=field) from error


def _has_secret_content(action: Attributes) -> bool:
    group, resource = action.permission.group, action.permission.resource
    kind = resource.partition("/")[0]
    return (group, resource) in _SECRET_CONTENT or (group, kind) in _SECRET_CONTENT
