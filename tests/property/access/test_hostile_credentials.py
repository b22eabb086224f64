"""Whatever a client sends: a precise rejection, or a user that the rules allow."""

from __future__ import annotations

import asyncio
import base64
import json
import unicodedata
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING, Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from joserfc import jws
from joserfc.jwk import ECKey, KeySet
from tests.support.access.authentication import authenticating
from tests.support.effort import tries
from tests.support.store.backends import embedded

from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.authentication.issuers.configuration import (
    AuthenticationConfiguration,
    ClaimMappings,
    Issuer,
    JwtAuthenticator,
    PrefixedClaim,
)
from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.access.guard import RequestCredentials
from decube.access.users import User
from decube.kit.errors import Exhausted, Unauthenticated

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.access.authentication import Server

URL = "https://issuer.example.com"
KEY = ECKey.generate_key("P-256", {"kid": "one"})
HEADER = {"alg": "ES256", "kid": "one"}
NOW_S = 1_767_225_600  # the start of a manual clock

SEEDED = settings(derandomize=True, max_examples=tries(quick=40, slow=2_000), deadline=None)

JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=5), inner),
    max_leaves=5,
)
NAMES = st.sampled_from(["ada", "", "system:masters", "a\nb", "x" * 2000]) | JSON
USUAL = {"iss": URL, "aud": "decube", "sub": "ada", "exp": NOW_S + 60}
CHANGES = st.fixed_dictionaries(
    {},
    optional={
        "aud": st.lists(st.sampled_from(["decube", "other"])) | JSON,
        "sub": NAMES,
        "exp": st.integers(NOW_S - 100, NOW_S + 100) | JSON,
        "nbf": st.integers(NOW_S - 100, NOW_S + 100) | JSON,
        "groups": st.lists(NAMES, max_size=3) | NAMES,
    },
)


class Requests:
    """Sends requests to one server, from one synchronous test after the other."""

    def __init__(self, runner: asyncio.Runner, server: Server, tokens: list[str]) -> None:
        self._runner = runner
        self._server = server
        self.tokens = tokens

    def send(self, authorization: str) -> User | str:
        """Return the user, or the reason of a rejection."""

        async def authenticate() -> User:
            presented = RequestCredentials(authorization, None, "192.0.2.1")
            found = self._server.authenticator.authenticate(presented)
            return found if isinstance(found, User) else await found

        try:
            return self._runner.run(authenticate())
        except (Unauthenticated, Exhausted) as rejected:
            return rejected.message


@pytest.fixture(scope="module")
def requests(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Requests]:
    path: Path = tmp_path_factory.mktemp("issuer") / "keys.json"
    path.write_text(json.dumps(KeySet([KEY]).as_dict(private=False)))
    trusted = JwtAuthenticator(
        issuer=Issuer(url=URL, audiences=("decube",), keys_file=str(path)),
        claim_mappings=ClaimMappings(
            username=PrefixedClaim(claim="sub", prefix=""),
            groups=PrefixedClaim(claim="groups", prefix=""),
        ),
    )
    configuration = AuthenticationConfiguration(
        api_version="", kind="AuthenticationConfiguration", jwt=(trusted,)
    )

    @asynccontextmanager
    async def serving() -> AsyncIterator[tuple[Server, list[str]]]:
        async with embedded() as store, authenticating(store, configuration) as server:
            await server.settled()
            bearer = await server.tokens.create(TokenSpec(user="ada"))
            signed = await server.signed.issue(SignedTokenRequest(user="job"))
            yield server, [bearer.text, signed.text]

    with asyncio.Runner() as runner:
        context = serving()
        server, tokens = runner.run(context.__aenter__())
        yield Requests(runner, server, tokens)
        runner.run(context.__aexit__(None, None, None))


@SEEDED
@given(
    header=st.text() | st.text().map("Bearer {}".format) | st.text().map("Bearer decube_{}".format)
)
def test_random_headers_identify_nobody(requests: Requests, header: str) -> None:
    if header:
        assert isinstance(requests.send(header), str)


@SEEDED
@given(data=st.data())
def test_changed_tokens_identify_nobody(requests: Requests, data: st.DataObject) -> None:
    token = data.draw(st.sampled_from(requests.tokens))
    start = data.draw(st.integers(0, len(token) - 1))
    end = data.draw(st.integers(start, len(token)))
    changed = token[:start] + data.draw(st.text("aZ0-_.=\0 é", max_size=3)) + token[end:]
    found = requests.send(f"Bearer {changed}")
    assert isinstance(found, User) == (changed.strip(" ") == token)
    assert isinstance(found, User) or token[-20:] not in found


@SEEDED
@given(changes=CHANGES)
def test_signed_claims_follow_the_rules(requests: Requests, changes: dict[str, Any]) -> None:
    claims = USUAL | changes
    token = jws.serialize_compact(HEADER, json.dumps(claims), KEY)
    found = requests.send(f"Bearer {token}")
    assert isinstance(found, User) or changes
    if isinstance(found, User):
        assert claims["iss"] == URL
        assert claims["aud"] == "decube" or "decube" in claims["aud"]
        assert claims["exp"] > NOW_S - 31
        assert found.name == claims["sub"]
        names = (found.name, *found.groups[:-1])
        assert not any(name.startswith("system:") for name in names)
        assert found.name.isprintable()
        # Groups of directories contain characters such as the no-break space.
        assert not {"Cc", "Cs"} & set(map(unicodedata.category, "".join(names)))


@SEEDED
@given(parts=st.lists(JSON | st.binary(max_size=20), min_size=3, max_size=3))
def test_random_jwt_identify_nobody(requests: Requests, parts: list[Any]) -> None:
    encoded = (each if isinstance(each, bytes) else json.dumps(each).encode() for each in parts)
    token = ".".join(base64.urlsafe_b64encode(each).decode().rstrip("=") for each in encoded)
    assert isinstance(requests.send(f"Bearer {token}"), str)


def test_deep_claims_are_rejected(requests: Requests) -> None:
    for deep in ("[" * 8000, '{"a":' * 1500, "[" * 4000 + "]" * 4000, "1" * 8000):
        assert "not a valid JWT" in str(
            requests.send("Bearer " + jws.serialize_compact(HEADER, deep, KEY))
        )
