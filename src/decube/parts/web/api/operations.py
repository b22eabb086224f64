"""Descriptions of the routes of the web page. Its files are not part of the API."""

from __future__ import annotations

from typing import Final

from decube.parts.web.api import shapes
from decube.parts.web.api.live import PATH
from decube.parts.web.api.rest import CODES, SESSIONS
from decube.parts.web.api.sign_in import PROVIDERS, RETURNS, SIGN_INS
from decube.parts.web.live import ChangedLine, ServerState, StateLine
from decube.parts.web.types import (
    IdentityProvider,
    ProviderList,
    SignInReturn,
    SignInStart,
    SignInStarted,
)
from decube.serving.node_info import NodeInfo
from decube.serving.rest.operations import BODY_ERRORS, Operation, json_of, ref
from decube.serving.rest.responses import Deleted
from decube.serving.rest.routes import Description

_PAGE: Final = "http://localhost:8080/"
_TYPES: Final = (
    shapes.WebCode,
    shapes.WebSignIn,
    shapes.WebSessionCreated,
    IdentityProvider,
    ProviderList,
    SignInStart,
    SignInStarted,
    SignInReturn,
    ServerState,
    StateLine,
    ChangedLine,
    NodeInfo,
)

_OPERATIONS: Final = (
    Operation(
        method="get",
        path=PATH,
        name="followServer",
        summary="Follow the state of the server, and which lists changed",
        description=(
            "JSON lines without an end: `STATE` at most once a second, and `CHANGED` with the "
            "names of the lists to read again."
        ),
        answers=(("application/x-ndjson", {"anyOf": [ref(StateLine), ref(ChangedLine)]}),),
    ),
    Operation(
        method="post",
        path=CODES,
        name="createWebCode",
        summary="Create a code that signs a web page in as the user of this request",
        description=(
            "It is valid once, and for two minutes. 409 without access control, except for the "
            "owner of the server."
        ),
        status=201,
        answers=json_of(shapes.WebCode),
        errors=(409, 429),
    ),
    Operation(
        method="post",
        path=SESSIONS,
        name="signIn",
        summary="Exchange a code for the token of a session",
        body=shapes.WebSignIn,
        example={"code": "BCDF-GHJK"},
        status=201,
        answers=json_of(shapes.WebSessionCreated),
        errors=(401, *BODY_ERRORS),
    ),
    Operation(
        method="delete",
        path=SESSIONS,
        name="signOut",
        summary="End the session of this request",
        answers=json_of(Deleted),
    ),
    Operation(
        method="get",
        path=PROVIDERS,
        name="listIdentityProviders",
        summary="List the identity providers at which users of the page can sign in",
        answers=json_of(ProviderList),
    ),
    Operation(
        method="post",
        path=SIGN_INS,
        name="startSignIn",
        summary="Return the address of an identity provider for a new sign-in",
        description=(
            "`page` is the address of the web page, which the provider has to know. 404 if the "
            "issuer is not one of the list, 503 if it cannot be reached."
        ),
        body=SignInStart,
        example={"issuer": "https://login.example.com", "page": _PAGE},
        status=201,
        answers=json_of(SignInStarted),
        errors=(403, 404, 503, *BODY_ERRORS),
    ),
    Operation(
        method="post",
        path=RETURNS,
        name="finishSignIn",
        summary="Exchange the code of an identity provider for the token of a session",
        body=SignInReturn,
        example={
            "issuer": "https://login.example.com",
            "page": _PAGE,
            "code": "the code in the address",
            "nonce": "as returned at the start",
            "verifier": "as returned at the start",
        },
        status=201,
        answers=json_of(shapes.WebSessionCreated),
        errors=(401, 404, 409, 429, 503, *BODY_ERRORS),
    ),
)

WEB_ROUTES: Final = Description(operations=_OPERATIONS, types=_TYPES)
