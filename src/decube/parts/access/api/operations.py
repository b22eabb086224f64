"""Descriptions of the routes about access control, tokens and questions."""

from __future__ import annotations

from typing import Final

from decube.access.authorization.rules import Rule
from decube.parts.access import types
from decube.parts.access.api import shapes
from decube.parts.access.api.policy_operations import POLICY_OPERATIONS, POLICY_PARAMETERS
from decube.parts.access.api.rest import ROOT, SIGNED_TOKENS, TOKENS
from decube.serving.rest.operations import (
    BODY_ERRORS,
    STORE_ERRORS,
    Operation,
    Schema,
    json_of,
)
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description

_TYPES: Final = (
    types.AccessStatus,
    types.Identity,
    types.Decision,
    types.TokenView,
    shapes.AccessChange,
    shapes.FirstAdministrator,
    types.SignedTokenView,
    types.SignedTokenCreated,
    types.Verification,
    shapes.ReceivedToken,
    shapes.SignedTokenCreation,
    shapes.TokenCreation,
    shapes.TokenCreated,
    shapes.AdministratorCreated,
    shapes.TokenList,
    shapes.RuleList,
    shapes.AllowedList,
    shapes.Policy,
    shapes.PolicyList,
    shapes.Granted,
    shapes.Revoked,
    Rule,
)


def _text(name: str, description: str, place: str = "query", *, required: bool = False) -> Schema:
    return {
        "name": name,
        "in": place,
        "required": required,
        "description": description,
        "schema": {"type": "string"},
    }


_PARAMETERS: Final[dict[str, Schema]] = {
    "token_id": _text("id", "The token's id, not its text.", "path", required=True),
    "verb": _text("verb", "Such as `get`, `list` or `create`.", required=True),
    "resource": _text("resource", "Such as `pods` or `snapshots/restore`."),
    "api_group": _text("api_group", "`decube` for its own resources, empty for pods."),
    "action_namespace": _text("namespace", "Empty: everywhere."),
    "action_name": _text("name", "The name of one object."),
    "action_path": _text("path", "A URL, instead of a resource."),
    "about_user": _text("user", "Another user than the one of the request."),
    "about_group": _text("group", "The groups of that user, by commas."),
}
_ACTION: Final = ("verb", "resource", "api_group", "action_namespace", "action_name", "action_path")
_ABOUT: Final = ("about_user", "about_group")


_OPERATIONS: Final = (
    Operation(
        method="get",
        path=ROOT,
        name="getAccess",
        summary="Whether access control is on",
        answers=json_of(types.AccessStatus),
    ),
    Operation(
        method="put",
        path=ROOT,
        name="changeAccess",
        summary="Turn access control on or off",
        description=(
            "To turn it on, the request needs the token of an administrator in `Authorization`, "
            "which proves that the token works."
        ),
        body=shapes.AccessChange,
        example={"is_on": False},
        answers=json_of(types.AccessStatus),
        errors=(*BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path=f"{ROOT}/init",
        name="createAdministrator",
        summary="Create the first administrator's token",
        description="409 if access control is on already.",
        body=shapes.FirstAdministrator,
        example={"user": "admin"},
        status=201,
        answers=json_of(shapes.AdministratorCreated),
        errors=(409, *BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="get",
        path=f"{ROOT}/user",
        name="getUser",
        summary="Who sends the request",
        answers=json_of(types.Identity),
    ),
    Operation(
        method="get",
        path=f"{ROOT}/can-i",
        name="canI",
        summary="Whether a user may do something",
        description="Questions about others need the permission to create subjectaccessreviews.",
        parameters=(*_ACTION, *_ABOUT),
        answers=json_of(types.Decision),
        errors=STORE_ERRORS,
    ),
    Operation(
        method="get",
        path=f"{ROOT}/rules",
        name="listRules",
        summary="All that a user may do",
        parameters=("action_namespace", *_ABOUT),
        answers=json_of(shapes.RuleList),
        errors=STORE_ERRORS,
    ),
    Operation(
        method="get",
        path=f"{ROOT}/who-can",
        name="whoCan",
        summary="Who may do something",
        parameters=_ACTION,
        answers=json_of(shapes.AllowedList),
        errors=STORE_ERRORS,
    ),
    Operation(
        method="get",
        path=TOKENS,
        name="listTokens",
        summary="List the tokens",
        parameters=("limit", "continue"),
        answers=json_of(shapes.TokenList),
        errors=(410, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path=TOKENS,
        name="createToken",
        summary="Create a token",
        description=(
            "Only this response contains its text. A token for another user needs the permission "
            "to impersonate that user, one for an executor the permission to create it."
        ),
        body=shapes.TokenCreation,
        example={"name": "ada", "note": "laptop", "expires_in_seconds": 7776000},
        status=201,
        answers=json_of(shapes.TokenCreated),
        errors=(*BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path=SIGNED_TOKENS,
        name="createSignedToken",
        summary="Exchange a credential for a short-lived token",
        description=(
            "The token ends with the bearer token or client certificate of this request, also when "
            "that is revoked. Another user than yourself needs the permission to impersonate it. "
            "409 while access control is off."
        ),
        body=shapes.SignedTokenCreation,
        example={"audience": "decube", "expires_in_seconds": 3600},
        status=201,
        answers=json_of(types.SignedTokenCreated),
        errors=(409, *BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="post",
        path=f"{SIGNED_TOKENS}/verify",
        name="verifySignedToken",
        summary="Check a signed token that a service received",
        description=(
            "`valid` is false with the reason if it is wrong, expired, revoked or for another "
            "audience. 409 while access control is off."
        ),
        body=shapes.ReceivedToken,
        example={"token": "eyJhbGciOi...", "audience": "registry"},
        answers=json_of(types.Verification),
        errors=(409, *BODY_ERRORS, *STORE_ERRORS),
    ),
    Operation(
        method="delete",
        path=f"{TOKENS}/{{id}}",
        name="revokeToken",
        summary="Revoke a token",
        description="All servers refuse it within a second. `deleted` is false without one.",
        parameters=("token_id",),
        answers=json_of(Deleted),
        errors=STORE_ERRORS,
    ),
)

ACCESS_ROUTES: Final = Description(
    operations=(*_OPERATIONS, *POLICY_OPERATIONS),
    parameters={**_PARAMETERS, **POLICY_PARAMETERS},
    types=_TYPES,
)
