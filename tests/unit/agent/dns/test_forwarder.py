"""Other names come from the machine's name servers, and stay in memory as long as these allow."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from typing import TYPE_CHECKING

import pytest
from tests.support.nodes.upstream_dns import upstream_dns
from tests.support.orchestrator.cluster_names import question
from tests.support.waiting import WAIT_S_MAX

from decube.agent.dns.forwarder import Forwarder, _cache_ttl_s
from decube.agent.dns.messages import (
    CNAME,
    NOERROR,
    NXDOMAIN,
    SERVFAIL_RESPONSE,
    SOA,
    A,
    DnsRecord,
    DnsResponse,
)
from decube.kit.clock import ManualClock

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from tests.support.nodes.upstream_dns import UpstreamDns


class Two:
    """A forwarder with two name servers."""

    def __init__(self, first: UpstreamDns, second: UpstreamDns) -> None:
        self.first, self.second = first, second
        self.clock = ManualClock()
        self.servers = [first.address, second.address]
        self.forwarder = Forwarder(
            lambda: self.servers, self.clock, concurrency_max=2, timeout_s=WAIT_S_MAX
        )

    async def ask(self, name: str, kind: str = "A") -> DnsResponse:
        return await self.forwarder.forward(question(name, kind))


@pytest.fixture
async def two() -> AsyncIterator[Two]:
    async with AsyncExitStack() as stack:
        first = await stack.enter_async_context(upstream_dns())
        second = await stack.enter_async_context(upstream_dns())
        for upstream in (first, second):
            upstream.records["www.test"] = ["60 IN A 192.0.2.1"]
        yield Two(first, second)


async def test_a_response_is_cached_until_its_ttl_expires(two: Two) -> None:
    assert [record.ttl_s for record in (await two.ask("www.test")).answers] == [60]
    await two.clock.advance(59)
    assert [record.ttl_s for record in (await two.ask("WWW.test")).answers] == [1]
    assert len(two.first.questions) == 1
    await two.clock.advance(1)
    assert [record.ttl_s for record in (await two.ask("www.test")).answers] == [60]
    assert len(two.first.questions) == 2


async def test_nxdomain_is_cached_for_the_ttl_of_the_soa(two: Two) -> None:
    two.first.negative_ttl_s = 20
    for name, kind, code in (("no.test", "A", NXDOMAIN), ("www.test", "AAAA", NOERROR)):
        two.first.questions.clear()
        for elapsed_s, count in ((0, 1), (19, 1), (1, 2)):
            await two.clock.advance(elapsed_s)
            answer = await two.ask(name, kind)
            assert (answer.rcode, answer.answers) == (code, ())
            assert len(two.first.questions) == count


async def test_identical_queries_share_one_upstream_query(two: Two) -> None:
    answers = await asyncio.gather(*(two.ask("www.test") for _ in range(50)))
    assert {answer.rcode for answer in answers} == {NOERROR}
    assert len(two.first.questions) == 1


async def test_a_large_response_is_fetched_over_tcp(two: Two) -> None:
    two.first.records["many.test"] = [f"60 IN A 192.0.2.{number}" for number in range(100)]
    assert len((await two.ask("many.test")).answers) == 100


async def test_server_without_edns_is_asked_without_it(two: Two) -> None:
    two.first.knows_edns = False
    assert (await two.ask("www.test")).answers
    assert len(two.first.questions) == 2


async def test_the_next_server_is_queried_if_one_is_unresponsive(two: Two) -> None:
    two.first.is_silent = True
    assert (await two.ask("www.test")).answers[0].rtype == A
    two.second.records["other.test"] = ["60 IN A 192.0.2.2"]
    assert (await two.ask("other.test")).rcode == NOERROR
    assert two.first.questions == ["www.test. IN A"]


async def test_a_lost_query_is_sent_again(two: Two, monkeypatch: pytest.MonkeyPatch) -> None:
    """With one name server, a single lost datagram meant SERVFAIL after 4.5 seconds."""
    monkeypatch.setattr("decube.agent.dns.forwarder._RESEND_DELAY_S", 0.01)
    two.servers, two.first.lost_count = [two.first.address], 1
    assert (await two.ask("www.test")).rcode == NOERROR


async def test_queries_time_out_sooner_while_all_servers_are_unresponsive(
    two: Two, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Resolvers ask for each name several times, which took 10 seconds without a network."""
    two.first.is_silent = two.second.is_silent = True
    forwarder = Forwarder(lambda: two.servers, two.clock, timeout_s=1.0)
    loop, took_s = asyncio.get_running_loop(), []
    timeout, limits_s = asyncio.timeout, []

    def recorded_timeout(limit_s: float) -> asyncio.Timeout:
        limits_s.append(limit_s)
        return timeout(limit_s)

    # On a busy machine, a query can end long after its limit.
    monkeypatch.setattr(asyncio, "timeout", recorded_timeout)
    for elapsed_s in (0, 5, 5):
        await two.clock.advance(elapsed_s)
        begun_s = loop.time()
        assert await forwarder.forward(question("www.test")) is SERVFAIL_RESPONSE
        took_s.append(loop.time() - begun_s)
    assert limits_s[1] < 1.0 <= min(took_s[0], took_s[2])


async def test_one_slow_name_leaves_the_others_their_time(two: Two) -> None:
    """After it, all other names had a fifth of their time for 10 seconds."""
    two.first.unanswered = two.second.unanswered = "slow.test"
    forwarder = Forwarder(lambda: two.servers, two.clock, timeout_s=1.0)
    slow = question("slow.test")
    answers = await asyncio.gather(*map(forwarder.forward, (slow, question("www.test"))))
    assert [response is SERVFAIL_RESPONSE for response in answers] == [True, False]
    loop = asyncio.get_running_loop()
    begun_s = loop.time()
    assert await forwarder.forward(slow) is SERVFAIL_RESPONSE
    assert loop.time() - begun_s >= 1.0


async def test_many_queries_wait_for_their_turn(two: Two) -> None:
    answers = await asyncio.gather(*(two.ask(f"{number}.test") for number in range(10)))
    assert {answer.rcode for answer in answers} == {NXDOMAIN}


async def test_without_servers_names_fail(two: Two) -> None:
    two.servers.clear()
    assert await two.ask("www.test") is SERVFAIL_RESPONSE


async def test_a_response_expires_with_its_authority_section(two: Two) -> None:
    """Its TTL became negative, which cannot be encoded, so clients got no response."""
    two.first.records["alias.test"] = ["300 IN CNAME www.test."]
    two.first.soa_ttl_s = 30
    for _ in range(2):
        response = await two.ask("alias.test", "AAAA")
        assert [record.ttl_s for record in response.authority] == [30]
        await two.clock.advance(31)


def test_a_negative_response_after_a_cname_is_not_cached_longer() -> None:
    soa = DnsRecord(b"", SOA, 1800, (1800).to_bytes(22))
    alias = DnsRecord(b"", CNAME, 1800, b"\0")
    assert _cache_ttl_s(DnsResponse(NOERROR, (alias,), (soa,))) == 300
