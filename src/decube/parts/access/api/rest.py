"""The routes of access control: its state, tokens, and questions about permissions."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import msgspec
from litestar import delete, get, post, put
from litestar.params import RawBody
from litestar.types import ASGIApp, Scope

from decube.access.permissions import Attributes, Permission
from decube.kit.errors import Invalid
from decube.parts.access.api.shapes import (
    AccessChange,
    AdministratorCreated,
    AllowedList,
    FirstAdministrator,
    ReceivedToken,
    RuleList,
    SignedTokenCreation,
    TokenCreated,
    TokenCreation,
    TokenList,
)
from decube.parts.access.types import SignedTokenDraft, TokenDraft, view_of
from decube.serving.rest.access import set_object, set_user, user_of
from decube.serving.rest.bodies import BodyReader
from decube.serving.rest.headers import headers_of
from decube.serving.rest.permissions import PUBLIC_ROUTE, needs
from decube.serving.rest.queries import read_count, read_query
from decube.serving.rest.responses import Deleted, json_response

if TYPE_CHECKING:
    from collections.abc import Mapping

    from litestar.handlers import HTTPRouteHandler

    from decube.parts.access.questions import Questions
    from decube.parts.access.service import Switch
    from decube.parts.access.signed_tokens import SignedTokens
    from decube.parts.access.tokens import Tokens
    from decube.parts.access.types import SignedTokenView, TokenView

ROOT: Final = "/api/v1/access"
TOKENS: Final = f"{ROOT}/tokens"
SIGNED_TOKENS: Final = f"{ROOT}/signed-tokens"
ACTION: Final = ("verb", "resource", "api_group", "namespace", "name", "path")
USER: Final = ("user", "group")

_OK, _CREATED = 200, 201
_REVIEWS: Final = "authorization.k8s.io"
_changes = BodyReader(AccessChange)
_administrators = BodyReader(FirstAdministrator)
_creations = BodyReader(TokenCreation)
_signed_creations = BodyReader(SignedTokenCreation)
_received = BodyReader(ReceivedToken)


class AccessRoutes:
    """Request handlers."""

    def __init__(
        self, switch: Switch, tokens: Tokens, signed_tokens: SignedTokens, questions: Questions
    ) -> None:
        self._switch = switch
        self._tokens = tokens
        self._signed_tokens = signed_tokens
        self._questions = questions

    def handlers(self) -> list[HTTPRouteHandler]:
        """Return what the application routes to."""
        myself = needs("create", "selfsubjectreviews", group="authentication.k8s.io")
        my_access = needs("create", "selfsubjectaccessreviews", group=_REVIEWS)
        my_rules = needs("create", "selfsubjectrulesreviews", group=_REVIEWS)
        others = needs("create", "subjectaccessreviews", group=_REVIEWS)
        one_token = needs("delete", "tokens", name="id")
        return [
            get(ROOT, opt=PUBLIC_ROUTE)(self.get_access),
            put(ROOT, opt=needs("update", "access"))(self.change_access),
            post(f"{ROOT}/init", opt=needs("create", "tokens"))(self.create_administrator),
            get(f"{ROOT}/user", opt=myself)(self.get_user),
            get(f"{ROOT}/can-i", opt=my_access)(self.can_i),
            get(f"{ROOT}/rules", opt=my_rules)(self.list_rules),
            get(f"{ROOT}/who-can", opt=others)(self.who_can),
            get(TOKENS, opt=needs("list", "tokens"))(self.list_tokens),
            post(TOKENS, opt=needs("create", "tokens"))(self.create_token),
            post(SIGNED_TOKENS, opt=needs("create", "signedtokens"))(self.create_signed_token),
            post(
                f"{SIGNED_TOKENS}/verify", status_code=_OK, opt=needs("get", "signedtokens/verify")
            )(self.verify_signed_token),
            delete(f"{TOKENS}/{{id:str}}", status_code=_OK, opt=one_token)(self.revoke_token),
        ]

    async def get_access(self, scope: Scope) -> ASGIApp:
        """Return the state."""
        read_query(scope, ())
        return json_response(_OK, await self._switch.status())

    async def change_access(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Turn access control on or off."""
        read_query(scope, ())
        is_on = _changes.read(scope, body).is_on
        if is_on == self._switch.is_on:
            return json_response(_OK, await self._switch.status())
        if is_on:
            authorization = headers_of(scope).get(b"authorization", b"").decode("latin-1")
            set_user(scope, await self._switch.turn_on(authorization))
        else:
            await self._switch.turn_off(user_of(scope))
        return json_response(_OK, await self._switch.status())

    async def create_administrator(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create the first token, before access control is on."""
        read_query(scope, ())
        wanted = _administrators.read(scope, body)
        new = await self._switch.create_administrator(user_of(scope), wanted.user)
        _name_token(scope, view_of(new.token))
        warning = await self._switch.warning()
        return json_response(_CREATED, AdministratorCreated(view_of(new.token), new.text, warning))

    async def get_user(self, scope: Scope) -> ASGIApp:
        """Return who sends the request. The owner is known also without access control."""
        read_query(scope, ())
        return json_response(_OK, self._questions.identity(user_of(scope)))

    async def can_i(self, scope: Scope) -> ASGIApp:
        """Return whether a user may do something."""
        parameters = read_query(scope, (*ACTION, *USER))
        user = self._questions.subject(user_of(scope), *_subject_in(parameters))
        return json_response(_OK, await self._questions.can(user, _action_in(parameters)))

    async def list_rules(self, scope: Scope) -> ASGIApp:
        """Return all that a user may do."""
        parameters = read_query(scope, ("namespace", *USER))
        user = self._questions.subject(user_of(scope), *_subject_in(parameters))
        rules = await self._questions.rules(user, parameters.get("namespace", ""))
        return json_response(_OK, RuleList(list(rules)))

    async def who_can(self, scope: Scope) -> ASGIApp:
        """Return who may do something."""
        wanted = _action_in(read_query(scope, ACTION))
        return json_response(_OK, AllowedList(await self._questions.who_can(wanted)))

    async def list_tokens(self, scope: Scope) -> ASGIApp:
        """Read a page of tokens."""
        parameters = read_query(scope, ("limit", "continue"))
        limit = read_count(parameters, "limit")
        page = await self._tokens.list(limit, parameters.get("continue", ""))
        tokens = [view_of(token) for token in page.items]
        return json_response(
            _OK,
            TokenList(
                tokens, len(tokens), page.continue_token, page.unreadable, page.unreadable_names
            ),
        )

    async def create_token(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Create a token."""
        read_query(scope, ())
        draft = TokenDraft(**msgspec.structs.asdict(_creations.read(scope, body)))
        new = await self._tokens.create(user_of(scope), draft)
        info = view_of(new.token)
        _name_token(scope, info)
        return json_response(_CREATED, TokenCreated(info, new.text))

    async def create_signed_token(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Exchange the credential of the request for a signed token."""
        read_query(scope, ())
        draft = SignedTokenDraft(**msgspec.structs.asdict(_signed_creations.read(scope, body)))
        created = await self._signed_tokens.create(user_of(scope), draft)
        _name_token(scope, created.info)
        return json_response(_CREATED, created)

    async def verify_signed_token(self, scope: Scope, body: RawBody) -> ASGIApp:
        """Check a signed token for the service that received it."""
        read_query(scope, ())
        received = _received.read(scope, body)
        answer = await self._signed_tokens.verify(received.token, received.audience)
        return json_response(_OK, answer)

    async def revoke_token(self, scope: Scope) -> ASGIApp:
        """Revoke a token."""
        read_query(scope, ())
        return json_response(_OK, Deleted(await self._tokens.revoke(scope["path_params"]["id"])))


def _name_token(scope: Scope, token: TokenView | SignedTokenView) -> None:
    """Name a new token and its user in the audit log, where requests have the id as credential."""
    set_object(scope, f"{token.id} user/{token.user}")


def _subject_in(parameters: Mapping[str, str]) -> tuple[str, tuple[str, ...]]:
    groups = parameters.get("group", "").split(",")
    return parameters.get("user", ""), tuple(group for group in groups if group)


def _action_in(parameters: Mapping[str, str]) -> Attributes:
    """Return the action that a query names. Raises `Invalid`."""
    verb, path = parameters.get("verb", ""), parameters.get("path", "")
    resource = parameters.get("resource", "")
    if not verb:
        raise Invalid("verb is required, such as get or create", field="verb")
    if bool(resource) == bool(path):
        raise Invalid("give either a resource or a path", field="resource")
    # Roles can contain verbs that DeCube does not use.
    permission = Permission(verb, resource, parameters.get("api_group", ""))  # type: ignore[arg-type]
    return Attributes(permission, parameters.get("namespace", ""), parameters.get("name", ""), path)
