"""JWT of a real identity provider over HTTPS: claims, rotated keys, outages."""

from __future__ import annotations

import asyncio
import base64
import hmac
import json
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, RSAKey
from msgspec.structs import replace
from tests.support.access.authentication import authenticating
from tests.support.access.oidc_issuer import DISCOVERY, KEYS, oidc_issuer
from tests.support.store.backends import embedded
from tests.support.waiting import WAIT_S_MAX, wait_until

from decube.access.authentication.issuers import keys
from decube.access.authentication.issuers.configuration import (
    NO_SYSTEM_GROUPS,
    AuthenticationConfiguration,
    Claim,
    ClaimMappings,
    ClaimRule,
    Issuer,
    JwtAuthenticator,
    PrefixedClaim,
    UserRule,
)
from decube.access.authentication.issuers.keys import KEYS_VALID_S, READ_INTERVAL_S
from decube.access.authentication.issuers.source import FRESH_S_MAX, FRESH_S_MIN
from decube.access.authentication.jwt import ALGORITHMS, Jwt, parse_jwt
from decube.access.users import AUTHENTICATED
from decube.kit.errors import Unauthenticated, Unavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Iterator
    from pathlib import Path

    from tests.support.access.authentication import Server
    from tests.support.access.oidc_issuer import OidcIssuer

# 1024 bits.
SHORT_RSA_KEY = {"kty": "RSA", "e": "AQAB", "n": "w" + "A" * 169 + "Q"}
MAPPINGS = ClaimMappings(
    username=PrefixedClaim(claim="sub", prefix="sso:"),
    groups=PrefixedClaim(claim="groups", prefix=""),
    uid=Claim(claim="oid"),
)


def trusting(
    *issuers: OidcIssuer, mappings: ClaimMappings = MAPPINGS, **fields: str
) -> AuthenticationConfiguration:
    return AuthenticationConfiguration(
        api_version="apiserver.config.k8s.io/v1",
        kind="AuthenticationConfiguration",
        jwt=tuple(
            JwtAuthenticator(
                issuer=Issuer(
                    url=each.url, audiences=("decube",), certificate_authority=each.ca_pem, **fields
                ),
                claim_mappings=mappings,
                claim_validation_rules=(ClaimRule(claim="tenant", required_value="one"),),
            )
            for each in issuers
        ),
    )


@asynccontextmanager
async def serving(configuration: AuthenticationConfiguration) -> AsyncIterator[Server]:
    async with embedded() as store, authenticating(store, configuration) as server:
        await server.settled()
        yield server


@pytest.fixture
def issuer(tmp_path: Path) -> Iterator[OidcIssuer]:
    with oidc_issuer(tmp_path) as issuer:
        yield issuer


async def test_claims_describe_the_user(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        token = issuer.token(server.clock.now(), tenant="one", oid="7", jti="a")
        user = await server.user(token)
        assert (user.name, user.uid) == ("sso:ada", "7")
        assert user.groups == ("developers", AUTHENTICATED)
        assert user.credential == f"{issuer.url} a"
        # The second request finds the token without checking its signature.
        assert await server.user(token) is user


@pytest.mark.parametrize(
    ("claims", "reason"),
    [
        ({"exp": None}, "no expiry"),
        ({"exp": 1}, "expired"),
        ({"exp": "soon"}, "exp is not a time"),
        ({"exp": True}, "exp is not a time"),
        ({"exp": 2**70}, "exp is not a time"),
        ({"nbf": 2_000_000_000}, "not valid yet"),
        ({"aud": "other"}, "audience"),
        ({"aud": None}, "audience"),
        ({"aud": {"decube": 1}}, "aud is not a list"),
        ({"iss": "https://other.example.com"}, "not configured"),
        ({"iss": None}, "not configured"),
        ({"iss": "https://kubernetes.default.svc", "kubernetes.io": {}}, "for the Kubernetes API"),
        ({"tenant": "two"}, "tenant has not the required value"),
        ({"tenant": None}, "tenant has not the required value"),
        ({"sub": None}, "sub is missing"),
        ({"sub": ["ada"]}, "sub is not a string"),
        ({"sub": "a\nb"}, "cannot be seen"),
        ({"groups": {"a": 1}}, "groups is not a list"),
    ],
)
async def test_a_token_that_breaks_a_rule_is_rejected(
    issuer: OidcIssuer, claims: dict[str, object], reason: str
) -> None:
    async with serving(trusting(issuer)) as server:
        token = issuer.token(server.clock.now(), **({"tenant": "one"} | claims))
        with pytest.raises(Unauthenticated, match=reason):
            await server.user(token)


async def test_odd_groups_do_not_reject_a_token(issuer: OidcIssuer) -> None:
    """One of them, or null, locked the user out."""
    kept = ["CN=" + "a" * 300, "trailing ", "no\u00a0break"]
    left_out = ["", None, "system:masters", " system:masters", "a\r\nb"]
    async with serving(trusting(issuer)) as server:
        token = issuer.token(server.clock.now(), tenant="one", groups=left_out + kept, jti=7)
        assert (await server.user(token)).groups == (*kept, AUTHENTICATED)
    assert Jwt("", "", {"groups": None}).string_list_claim("groups") == []


async def test_the_rule_against_system_groups_rejects_a_token(issuer: OidcIssuer) -> None:
    lenient = trusting(issuer)
    rules = (UserRule(expression=NO_SYSTEM_GROUPS),)
    strict = replace(lenient, jwt=(replace(lenient.jwt[0], user_validation_rules=rules),))
    async with serving(strict) as server:
        token = issuer.token(server.clock.now(), tenant="one", groups=["a", "system:masters"])
        with pytest.raises(Unauthenticated, match="group begins with system:"):
            await server.user(token)


async def test_keys_that_may_not_be_cached_are_not_read_every_second(issuer: OidcIssuer) -> None:
    """Keycloak got two requests a second from each server."""
    issuer.headers = {"Cache-Control": "no-cache"}
    async with serving(trusting(issuer)) as server:
        issuer.requests.clear()
        await server.pass_time(FRESH_S_MIN - 1)
        assert issuer.requests == []


async def test_another_issuer_cannot_name_system_users(issuer: OidcIssuer) -> None:
    mappings = ClaimMappings(username=PrefixedClaim(claim="sub", prefix=""))
    async with serving(trusting(issuer, mappings=mappings)) as server:
        token = issuer.token(server.clock.now(), tenant="one", sub="system:admin")
        with pytest.raises(Unauthenticated, match="name begins with system:"):
            await server.user(token)


async def test_an_unverified_email_address_is_not_a_user(issuer: OidcIssuer) -> None:
    mappings = ClaimMappings(username=PrefixedClaim(claim="email", prefix=""))
    async with serving(trusting(issuer, mappings=mappings)) as server:
        claims = {"tenant": "one", "email": "ada@example.com"}
        assert (await server.user(issuer.token(server.clock.now(), **claims))).name == (
            "ada@example.com"
        )
        for value in (False, "true", 1):
            token = issuer.token(server.clock.now(), **claims, email_verified=value)
            with pytest.raises(Unauthenticated, match="not verified"):
                await server.user(token)


def part(content: bytes) -> str:
    return base64.urlsafe_b64encode(content).rstrip(b"=").decode()


def signed_by_public_key(claims: str, key: ECKey) -> str:
    """Return a token for a server that would use a public key as a shared secret."""
    head = part(json.dumps({"alg": "HS256", "kid": key.kid}).encode())
    secret = key.as_pem(private=False)
    return f"{head}.{claims}.{part(hmac.digest(secret, f'{head}.{claims}'.encode(), 'sha256'))}"


async def test_other_signatures_are_rejected(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        token = issuer.token(server.clock.now(), tenant="one")
        head, claims, signature = token.split(".")
        kid = issuer.keys[-1].kid
        decoded = json.loads(base64.urlsafe_b64decode(claims + "=="))
        other = ECKey.generate_key("P-256")
        changed = part(json.dumps(decoded | {"sub": "eve"}).encode())
        for forged, reason in (
            (f"{part(json.dumps({'alg': 'none', 'kid': kid}).encode())}.{claims}.", "algorithm"),
            (signed_by_public_key(claims, issuer.keys[-1]), "algorithm"),
            (jwt.encode({"alg": "ES256", "kid": kid}, decoded, other), "signature"),
            (
                jwt.encode({"alg": "ES256", "jwk": other.as_dict(private=False)}, decoded, other),
                "signature",
            ),
            (f"{head}.{changed}.{signature}", "signature"),
            (f"{head}.{claims}.", "signature"),
            (f"{head}.{claims}", "three parts"),
        ):
            with pytest.raises(Unauthenticated, match=reason):
                await server.pass_time_for(server.user(forged))
        assert (await server.user(token)).name == "sso:ada"


async def test_all_algorithms_of_kubernetes_are_accepted(issuer: OidcIssuer) -> None:
    rsa = RSAKey.generate_key(2048, {"kid": "RS"})
    curves = {"ES256": "P-256", "ES384": "P-384", "ES512": "P-521"}
    keys = {name: ECKey.generate_key(curve, {"kid": name}) for name, curve in curves.items()}
    issuer.pages[KEYS] = KeySet([rsa, *keys.values()]).as_dict(private=False)
    async with serving(trusting(issuer)) as server:
        claims = parse_jwt(issuer.token(server.clock.now(), tenant="one")).claims
        for algorithm in ALGORITHMS:
            key = keys.get(algorithm, rsa)
            token = jwt.encode(
                {"alg": algorithm, "kid": key.kid}, claims, key, algorithms=[algorithm]
            )
            assert (await server.user(token)).name == "sso:ada"


async def test_a_claim_that_occurs_twice_is_rejected(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        claims = issuer.token(server.clock.now(), tenant="one").split(".")[1]
        text = base64.urlsafe_b64decode(claims + "==").decode()
        twice = text.replace('"sub":"ada"', '"sub":"ada","sub":"eve"')
        assert twice != text
        with pytest.raises(Unauthenticated, match="not a valid JWT"):
            await server.user(issuer.signed(twice.encode()))


async def test_a_rotated_key_is_found_at_once(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        old = issuer.token(server.clock.now(), tenant="one")
        await server.user(old)
        await server.clock.advance(READ_INTERVAL_S)
        issuer.rotate(keep=False)
        new = issuer.token(server.clock.now(), tenant="one")
        issuer.requests.clear()
        users = await asyncio.gather(*(server.user(new) for _ in range(20)))
        assert {user.name for user in users} == {"sso:ada"}
        assert issuer.requests == [DISCOVERY, KEYS]
        with pytest.raises(Unauthenticated, match="replaced the key"):
            await server.pass_time_for(server.user(old))


async def test_a_new_key_counts_within_a_second_of_another_read(issuer: OidcIssuer) -> None:
    """Its first tokens waited until five seconds after the last read."""
    async with serving(trusting(issuer)) as server:
        issuer.rotate(keep=False)
        request = asyncio.create_task(server.user(issuer.token(server.clock.now(), tenant="one")))
        await server.settled()
        await server.clock.advance(0.9)
        assert (await asyncio.wait_for(request, WAIT_S_MAX)).name == "sso:ada"


async def test_a_key_that_is_newer_than_a_read_in_progress_is_found(issuer: OidcIssuer) -> None:
    """Its first tokens were rejected."""
    async with serving(trusting(issuer, keys_url=issuer.url + KEYS)) as server:
        issuer.requests.clear()
        issuer.responding.clear()
        await server.clock.advance(FRESH_S_MAX)
        await asyncio.to_thread(wait_until, lambda: issuer.requests, "the keys are being read")
        issuer.rotate()
        await server.clock.advance(1)
        request = asyncio.create_task(server.user(issuer.token(server.clock.now(), tenant="one")))
        await asyncio.sleep(0)
        issuer.responding.set()
        assert (await server.pass_time_for(request)).name == "sso:ada"


async def test_unknown_keys_cause_few_requests(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        issuer.requests.clear()
        stranger = ECKey.generate_key("P-256")
        claims = {"iss": issuer.url}
        tasks = [
            asyncio.create_task(
                server.user(jwt.encode({"alg": "ES256", "kid": str(kid)}, claims, stranger))
            )
            for kid in range(50)
        ]
        await asyncio.sleep(0)
        assert issuer.requests == []
        await server.pass_time(READ_INTERVAL_S)
        results = await asyncio.gather(*tasks, return_exceptions=True)
        assert not [result for result in results if not isinstance(result, Exception)]
        assert issuer.requests == [DISCOVERY, KEYS]


async def test_only_so_many_requests_wait_for_keys(
    issuer: OidcIssuer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(keys, "WAITING_MAX", 3)
    async with serving(trusting(issuer)) as server:
        issuer.rotate()
        token = issuer.token(server.clock.now(), tenant="one")
        waiting = [asyncio.create_task(server.user(token)) for _ in range(3)]
        await asyncio.sleep(0)
        with pytest.raises(Unavailable, match="too many requests wait"):
            await server.user(token)
        await server.pass_time(READ_INTERVAL_S)
        assert {user.name for user in await asyncio.gather(*waiting)} == {"sso:ada"}


@pytest.mark.parametrize(
    ("headers", "noticed_s"),
    [
        ({"Cache-Control": "max-age=60, must-revalidate"}, 60),
        ({"Cache-Control": "max-age=86400"}, FRESH_S_MAX),
        ({"Cache-Control": "no-cache"}, FRESH_S_MIN),
        ({}, FRESH_S_MIN),
    ],
)
async def test_a_removed_key_is_noticed_after_the_age_that_its_issuer_allows(
    issuer: OidcIssuer, headers: dict[str, str], noticed_s: float
) -> None:
    """It took five minutes with every issuer."""
    issuer.headers = headers
    async with serving(trusting(issuer)) as server:
        token = issuer.token(server.clock.now(), tenant="one")
        await server.user(token)
        issuer.rotate(keep=False)
        await server.pass_time(noticed_s)
        with pytest.raises(Unauthenticated):
            await server.pass_time_for(server.user(token))


async def test_an_unreachable_issuer_harms_no_other(tmp_path: Path, issuer: OidcIssuer) -> None:
    with oidc_issuer(tmp_path, "other") as other:
        configuration = trusting(issuer, other)
        issuer.status = 503
        async with serving(configuration) as server:
            now = server.clock.now()
            assert (await server.user(other.token(now, tenant="one"))).name == "sso:ada"
            with pytest.raises(Unavailable, match="keys of its issuer"):
                await server.pass_time_for(server.user(issuer.token(now, tenant="one")))
            issuer.status = 200
            found = await server.pass_time_for(server.user(issuer.token(now, tenant="one")))
            assert found.name == "sso:ada"


async def test_known_keys_outlast_their_issuer_for_a_day(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        issuer.status = 503
        for elapsed_s in (KEYS_VALID_S / 2, KEYS_VALID_S / 2 - FRESH_S_MAX):
            await server.pass_time(elapsed_s)
            await server.user(issuer.token(server.clock.now(), tenant="one"))
        await server.pass_time(FRESH_S_MAX)
        with pytest.raises(Unavailable):
            await server.pass_time_for(server.user(issuer.token(server.clock.now(), tenant="one")))


async def test_keys_can_come_from_a_file(tmp_path: Path, issuer: OidcIssuer) -> None:
    path = tmp_path / "keys.json"
    path.write_text(json.dumps(KeySet(issuer.keys).as_dict(private=False)))
    async with serving(trusting(issuer, keys_file=str(path))) as server:
        old = issuer.token(server.clock.now(), tenant="one")
        assert (await server.user(old)).name == "sso:ada"
        issuer.rotate(keep=False)
        path.write_text(json.dumps(KeySet(issuer.keys).as_dict(private=False)))
        await server.pass_time(1)
        assert (await server.user(issuer.token(server.clock.now(), tenant="one"))).name == "sso:ada"
        with pytest.raises(Unauthenticated):
            await server.pass_time_for(server.user(old))
        assert issuer.requests == []


async def test_requests_go_only_to_configured_hosts(tmp_path: Path, issuer: OidcIssuer) -> None:
    with oidc_issuer(tmp_path, "other") as other:
        # Without this, the other server would be rejected for its certificate.
        issuer.ca_pem += other.ca_pem
        other.pages[KEYS] = issuer.pages[KEYS]
        pages = {"issuer": issuer.url, "jwks_uri": other.url + KEYS}
        for issuer.pages[DISCOVERY], issuer.status in ((pages, 200), ({}, 302)):
            issuer.headers = {"location": other.url + DISCOVERY}
            await assert_unavailable(issuer)
        assert other.requests == []


async def test_the_discovery_document_is_of_the_issuer(issuer: OidcIssuer) -> None:
    issuer.pages[DISCOVERY] = {"issuer": issuer.url + "/", "jwks_uri": issuer.url + KEYS}
    await assert_unavailable(issuer)


async def assert_unavailable(issuer: OidcIssuer) -> None:
    async with serving(trusting(issuer)) as server:
        with pytest.raises(Unavailable):
            await server.pass_time_for(server.user(issuer.token(server.clock.now(), tenant="one")))


@pytest.mark.parametrize("is_discovered", [True, False])
async def test_the_address_of_keys_may_have_a_query(
    issuer: OidcIssuer, *, is_discovered: bool
) -> None:
    """Azure AD B2C names its policy there. It was rejected, like a query in the issuer's URL."""
    url = f"{issuer.url}{KEYS}?p=sign_in"
    issuer.pages[f"{KEYS}?p=sign_in"] = issuer.pages.pop(KEYS)
    issuer.pages[DISCOVERY] = {"issuer": issuer.url, "jwks_uri": url}
    async with serving(trusting(issuer, keys_url="" if is_discovered else url)) as server:
        token = issuer.token(server.clock.now(), tenant="one")
        assert (await server.user(token)).name == "sso:ada"


async def test_keys_on_another_host_can_be_configured(tmp_path: Path, issuer: OidcIssuer) -> None:
    with oidc_issuer(tmp_path, "other") as other:
        other.pages[KEYS] = issuer.pages[KEYS]
        issuer.ca_pem += other.ca_pem
        async with serving(trusting(issuer, keys_url=other.url + KEYS)) as server:
            token = issuer.token(server.clock.now(), tenant="one")
            assert (await server.user(token)).name == "sso:ada"
            assert (issuer.requests, other.requests) == ([], [KEYS])


@pytest.mark.parametrize(
    "page",
    [
        {},
        {"keys": []},
        {"keys": [{"kty": "oct", "k": "c2VjcmV0"}]},
        {"keys": [{"kty": "EC", "crv": "P-256", "x": "!", "y": 1}]},
        {"keys": [{"kty": "RSA", "n": 5, "e": "AQAB"}]},
        {"keys": [RSAKey.generate_key(2048).as_dict(private=False) | {"use": "enc"}]},
        {"keys": [SHORT_RSA_KEY]},
        {"keys": [{}] * 1000},
        {"keys": [], "filler": "x" * (2 << 20)},
        [],
    ],
)
async def test_other_documents_are_no_keys(issuer: OidcIssuer, page: object) -> None:
    issuer.pages[KEYS] = page
    await assert_unavailable(issuer)
