"""Descriptions of the routes about roles, bindings and grants."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Final

from decube.parts.access.api import shapes
from decube.parts.access.api.policies import GRANTS
from decube.parts.access.api.rest import ROOT
from decube.parts.access.policies import KINDS
from decube.serving.rest.operations import (
    BODY_ERRORS,
    STORE_ERRORS,
    Operation,
    Schema,
    json_of,
)
from decube.serving.rest.responses import Deleted

if TYPE_CHECKING:
    from decube.objects.kind import Kind

_TEXT: Final[Schema] = {"type": "string"}

POLICY_PARAMETERS: Final[dict[str, Schema]] = {
    "policy_name": {"name": "name", "in": "path", "required": True, "schema": _TEXT},
    "policy_namespace": {
        "name": "namespace",
        "in": "query",
        "description": "The namespace; `*` lists all.",
        "schema": _TEXT,
    },
    "grant_namespace": {"name": "namespace", "in": "path", "required": True, "schema": _TEXT},
    "role": {
        "name": "role",
        "in": "query",
        "required": True,
        "description": "A ClusterRole, such as `view`, `edit`, `admin` or `cluster-admin`.",
        "schema": _TEXT,
    },
    "granted_user": {"name": "user", "in": "query", "schema": _TEXT},
    "granted_group": {"name": "group", "in": "query", "schema": _TEXT},
}


def _of_kind(kind: Kind[Any]) -> tuple[Operation, ...]:
    every = f"{ROOT}/{kind.resource}"
    one = f"{every}/{{name}}"
    title = kind.api.kind if kind.api else ""
    place = ("policy_namespace",) if kind.is_namespaced else ()
    example: dict[str, object] = {
        "apiVersion": "rbac.authorization.k8s.io/v1",
        "kind": title,
        "rules": [{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}],
    }
    if title.endswith("Binding"):
        del example["rules"]
        example["roleRef"] = {"kind": "ClusterRole", "name": "view"}
        example["subjects"] = [{"kind": "User", "name": "ada"}]
    return (
        Operation(
            method="get",
            path=every,
            name=f"list{title}s",
            summary=f"List the {kind.noun}s",
            parameters=("continue", *place),
            answers=json_of(shapes.PolicyList),
            errors=(410, *STORE_ERRORS),
        ),
        Operation(
            method="get",
            path=one,
            name=f"get{title}",
            summary=f"Read a {kind.noun}",
            parameters=("policy_name", *place),
            answers=json_of(shapes.Policy),
            errors=(404, *STORE_ERRORS),
        ),
        Operation(
            method="put",
            path=one,
            name=f"apply{title}",
            summary=f"Create or replace a {kind.noun}",
            description="Users can only grant what they may do themselves.",
            parameters=("policy_name", *place),
            body=shapes.Policy,
            example=example,
            also=(201,),
            answers=json_of(shapes.Policy),
            errors=(404, 409, *BODY_ERRORS, *STORE_ERRORS),
        ),
        Operation(
            method="delete",
            path=one,
            name=f"delete{title}",
            summary=f"Delete a {kind.noun}",
            description="Built-in ones come back.",
            parameters=("policy_name", *place),
            answers=json_of(Deleted),
            errors=(409, *STORE_ERRORS),
        ),
    )


def _grants(path: str, where: str, *place: str) -> tuple[Operation, ...]:
    parameters = ("role", "granted_user", "granted_group", *place)
    return (
        Operation(
            method="put",
            path=path,
            name=f"grant{where}",
            summary="Give a role to a user or a group",
            parameters=parameters,
            answers=json_of(shapes.Granted),
            errors=(404, 409, *STORE_ERRORS),
        ),
        Operation(
            method="delete",
            path=path,
            name=f"revoke{where}",
            summary="Take a role from a user or a group",
            parameters=parameters,
            answers=json_of(shapes.Revoked),
            errors=(409, *STORE_ERRORS),
        ),
    )


POLICY_OPERATIONS: Final = (
    *(operation for kind in KINDS.values() for operation in _of_kind(kind)),
    *_grants(GRANTS, "Everywhere"),
    *_grants(f"{ROOT}/namespaces/{{namespace}}/grants", "InNamespace", "grant_namespace"),
)
