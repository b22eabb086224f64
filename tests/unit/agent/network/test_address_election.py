"""An agent takes a virtual address only when no other machine can still have it."""

from __future__ import annotations

from decube.agent.virtual_addresses.election import HOLD_S, AddressElection
from decube.model.virtual_addresses import LEASE_S, Claim, ClaimRequest, ClaimResponse

IP = "10.0.0.9"


def after(*claims: tuple[float, str, int]) -> AddressElection:
    """Return the election of the agent `me` that has seen holders and revisions at these times."""
    election = AddressElection()
    for at_s, holder, revision in claims:
        response = ClaimResponse(identity="me", claims={IP: Claim(holder, revision)})
        election.observe(response, [IP], at_s)
    return election


def request(election: AddressElection, at_s: float) -> ClaimRequest:
    return election.plan_request("10.0.0.1", [IP], at_s)


def test_a_claim_is_replaced_a_whole_lease_after_its_last_renewal() -> None:
    election = after((0, "other", 5), (3, "other", 6), (8, "other", 6))
    assert not request(election, 3 + HOLD_S + 1).acquire
    assert request(election, 3 + LEASE_S).acquire == {IP: 6}


def test_a_release_frees_an_address_at_once() -> None:
    assert request(after((0, "other", 5), (1, "", 6)), 1).acquire == {IP: 6}


def test_a_restored_store_frees_nothing_at_once() -> None:
    for holder, revision in (("", 0), ("", 3), ("me", 3)):
        election = after((0, "other", 5), (1, holder, revision))
        assert request(election, 2) == ClaimRequest(machine="10.0.0.1")
        assert request(election, 1 + LEASE_S).acquire == {IP: revision}


def test_a_restarted_agent_renews_its_claim_or_releases_it() -> None:
    election = after((0, "me", 5))
    assert request(election, 0).renew == (IP,)
    assert election.plan_request("10.0.0.1", [], 0).release == {IP: 5}


def test_an_acquisition_counts_although_its_response_was_lost() -> None:
    election = after((0, "other", 5))
    assert request(election, LEASE_S).acquire
    election.observe(ClaimResponse(identity="me", claims={IP: Claim("me", 6)}), [IP], 8)
    assert request(election, 8).renew == (IP,)


def test_the_lease_counts_from_when_the_server_saw_the_renewal() -> None:
    """It counted from the agent's first read, which an election of the store had delayed."""
    election = after((0, "other", 5))
    response = ClaimResponse(identity="me", claims={IP: Claim("other", 6)}, ages_s={IP: 4.0})
    election.observe(response, [IP], 5)
    assert not request(election, 1 + LEASE_S - 0.1).acquire
    assert request(election, 1 + LEASE_S).acquire == {IP: 6}


def test_a_holder_without_responses_stops_renewing() -> None:
    """Its writes kept the claim, although its kernel had removed the address."""
    assert not request(after((0, "me", 5)), HOLD_S).renew
    assert request(after((0, "me", 5), (HOLD_S, "me", 9)), HOLD_S).renew == (IP,)
