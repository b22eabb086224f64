"""Answers each question from the cluster's names, from the cache, or by asking other servers."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.parts.orchestrator.dns.messages import (
    ANY,
    CNAME,
    SERVFAIL,
    SERVFAIL_RESPONSE,
    DnsResponse,
    Record,
)

if TYPE_CHECKING:
    from decube.parts.orchestrator.dns.forwarder import Forwarder
    from decube.parts.orchestrator.dns.messages import Query
    from decube.parts.orchestrator.dns.zone import Zone

_ALIASES_MAX: Final = 8


class Resolver:
    """What this server knows and can find out."""

    def __init__(self, zone: Zone, forwarder: Forwarder) -> None:
        self._zone = zone
        self._forwarder = forwarder

    def known(self, question: Query) -> DnsResponse | None:
        """Return the answer that is in memory, None if other servers must be asked."""
        answer = self._zone.find(question) or self._forwarder.remembered(question)
        if answer is None or _is_alias(question, answer):
            return None
        return _turned(question, answer)

    async def found(self, question: Query) -> DnsResponse:
        """Return an answer, and ask other servers for it.

        It includes what the name of an external service stands for: resolvers expect that.
        """
        records: tuple[Record, ...] = ()
        asked = question
        for _ in range(_ALIASES_MAX):
            answer = self._zone.find(asked) or await self._forwarder.ask(asked)
            if answer.code == SERVFAIL:
                break
            records += tuple(one._replace(owner=one.owner or asked.key) for one in answer.records)
            if not _is_alias(asked, answer):
                return _turned(question, answer._replace(records=records))
            target = answer.records[0].data
            asked = asked._replace(name=target, key=target)
        return SERVFAIL_RESPONSE


def _is_alias(question: Query, answer: DnsResponse) -> bool:
    """Return whether a name of the cluster stands for another one."""
    return (
        answer.is_authoritative
        and bool(answer.records)
        and answer.records[0].kind == CNAME
        and question.kind not in (CNAME, ANY)
    )


def _turned(question: Query, answer: DnsResponse) -> DnsResponse:
    """Let another address be the first each time, because most clients use only that one."""
    records = answer.records
    if len(records) < 2:  # noqa: PLR2004 - there is no other
        return answer
    start = max((place for place, one in enumerate(records, 1) if one.kind == CNAME), default=0)
    # Clients choose random numbers.
    middle = start + question.number % max(len(records) - start, 1)
    return answer._replace(records=records[:start] + records[middle:] + records[start:middle])
