"""Any bytes are parsed as a query or rejected, and dnspython can parse every response."""

from __future__ import annotations

import dns.message
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.support.effort import EFFORT

from decube.agent.dns.messages import (
    DnsRecord,
    DnsResponse,
    encode_domain_name,
    encode_response,
    encode_response_to_invalid_query,
    parse_query,
)
from decube.kit.errors import Invalid

QUESTION = dns.message.make_query("web.default.svc.cluster.local", "A", use_edns=0).to_wire()
NAMES = st.sampled_from(["web.default.svc.cluster.local", "a.test", "b.a.test"])
RECORDS = st.lists(
    st.one_of(
        st.builds(
            lambda owner, data: DnsRecord(encode_domain_name(owner), 1, 5, data),
            NAMES,
            st.binary(min_size=4, max_size=4),
        ),
        st.builds(
            lambda owner, name: DnsRecord(
                encode_domain_name(owner), 5, 5, encode_domain_name(name)
            ),
            NAMES,
            NAMES,
        ),
    ),
    max_size=60,
    unique=True,
)


@settings(max_examples=300 * EFFORT, deadline=None)
@given(st.binary(max_size=80), st.integers(0, len(QUESTION)), st.integers(0, len(QUESTION)))
def test_any_bytes_are_a_question_or_rejected(content: bytes, start: int, end: int) -> None:
    message = QUESTION[:start] + content + QUESTION[end:]
    try:
        question = parse_query(message)
    except Invalid:
        if answer := encode_response_to_invalid_query(message):
            assert dns.message.from_wire(answer).rcode()
    else:
        dns.message.from_wire(encode_response(question, DnsResponse(3), question.udp_size_max))


@settings(max_examples=100 * EFFORT, deadline=None)
@given(RECORDS, st.integers(512, 1232))
def test_others_can_read_all_answers(records: list[DnsRecord], size_max: int) -> None:
    message = encode_response(parse_query(QUESTION), DnsResponse(0, tuple(records)), size_max)
    assert len(message) <= size_max
    answer = dns.message.from_wire(message, one_rr_per_rrset=True)
    found = [(group.name.to_wire(), group[0].to_wire()) for group in answer.answer]
    assert found == [(record.owner, record.data) for record in records][: len(found)]
    assert len(found) == len(records) or answer.flags & dns.flags.TC
