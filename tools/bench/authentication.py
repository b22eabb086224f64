"""Measure the time that authentication adds to a request.

Run it with `python -m tools.bench.authentication`.
"""

from __future__ import annotations

import asyncio
import timeit

from decube.access.authentication.authenticator import Authenticator
from decube.access.authentication.bearer_tokens.types import TokenSpec
from decube.access.authentication.signed_tokens.types import SignedTokenRequest
from decube.access.guard import RequestCredentials
from decube.objects.codec import UnreadableRows
from decube.store.embedded import EmbeddedOptions, EmbeddedStore

REQUESTS = 500
ROUNDS = 200


async def measure() -> dict[str, float]:
    """Return the microseconds for each request by kind of credential, in the quickest round."""
    store = await EmbeddedStore.open(EmbeddedOptions())
    authenticator = Authenticator(store, UnreadableRows(), staleness_s_max=300)
    running = asyncio.create_task(authenticator.run())
    await authenticator.wait_until_ready()
    bearer = await authenticator.tokens.create(TokenSpec(user="ada", groups=("developers",)))
    request = SignedTokenRequest(user="service", origin=bearer.token.user)
    signed = await authenticator.signed.issue(request)
    headers = {"none": "", "bearer token": bearer.text, "signed token": signed.text}
    found = {}
    for name, token in headers.items():
        header = f"Bearer {token}".encode() if token else b""

        def authenticate(header: bytes = header) -> None:
            # Each request has its own text, whose hash is not known yet.
            authenticator.authenticate(
                RequestCredentials(header.decode("latin-1"), None, "192.0.2.1")
            )

        times_s = timeit.repeat(authenticate, number=REQUESTS, repeat=ROUNDS)
        found[name] = min(times_s) / REQUESTS * 1e6
    running.cancel()
    await asyncio.gather(running, return_exceptions=True)
    await store.close()
    return found


if __name__ == "__main__":
    for kind, duration_us in asyncio.run(measure()).items():
        print(f"{kind:14} {duration_us:5.1f} us")
