"""Changes of services become one transaction of nft, with as few elements as possible."""

from __future__ import annotations

import re
from itertools import combinations, product

from decube.agent.service_proxy.change_set import NftablesChangeSet, keep_endpoint_slots
from decube.agent.service_proxy.frontends import ServiceFrontend
from decube.agent.service_proxy.table import (
    INITIAL_CHAINS,
    nft_script_for_empty_table,
    proxy_nft_table_name,
)
from decube.kit.net.ip_families import IPV4
from decube.kube.policies.rules import build_nftables_allow_rules

WEB = "10.96.0.10 . 6 . 80"
A, B, C = (f"10.244.1.{number} . 8080" for number in (1, 2, 3))


def check(old: ServiceFrontend | None, new: ServiceFrontend | None, *expected: str) -> None:
    """Compare the commands, without those for chains."""
    changes = NftablesChangeSet(IPV4, set(INITIAL_CHAINS))
    changes.update_service_frontend(WEB, old, new)
    lines = [line for line in changes.to_nft_script().splitlines() if " element " in line]
    assert [
        line.replace(f"element {proxy_nft_table_name(IPV4)} ", "").replace(WEB, "W")
        for line in lines
    ] == [*expected]


def test_a_new_service_adds_its_verdict_and_endpoints() -> None:
    check(
        None,
        ServiceFrontend((A, B)),
        "add services { W : goto any_2 }",
        f"add endpoints {{ W . 0 : {A}, W . 1 : {B} }}",
    )


def test_only_slots_that_differ_change() -> None:
    check(
        ServiceFrontend((A, B)),
        ServiceFrontend((A, C)),
        "delete endpoints { W . 1 }",
        f"add endpoints {{ W . 1 : {C} }}",
    )
    check(ServiceFrontend((A, B)), ServiceFrontend((A, B), has_cluster_endpoints=True))


def test_a_service_without_endpoints_rejects_or_drops() -> None:
    check(None, ServiceFrontend(()), "add services { W : goto refuse }")
    check(None, ServiceFrontend((), has_cluster_endpoints=True), "add services { W : drop }")


def test_clients_from_outside_can_have_other_endpoints() -> None:
    check(
        ServiceFrontend((A, B)),
        ServiceFrontend((A, B), external_endpoints=(B,), has_cluster_endpoints=True),
        "add services_for_others { W : goto others_any_1 }",
        f"add endpoints {{ W . 65536 : {B} }}",
    )


def test_a_chain_is_added_once_for_an_unusual_number_of_slots() -> None:
    chains = set(INITIAL_CHAINS)
    for number, expected in enumerate((1, 0, 0)):
        changes = NftablesChangeSet(IPV4, chains)
        changes.update_service_frontend(
            f"10.96.0.{number} . 6 . 80", None, ServiceFrontend((A, B) * 33)
        )
        assert bool(changes.new_chains_script) == bool(expected)
        assert changes.to_nft_script().count("add chain") == expected


def test_allowed_networks_do_not_overlap() -> None:
    check(
        None,
        ServiceFrontend((), source_ranges=("10.0.0.0/8", "10.1.2.3/16")),
        "add services { W : goto refuse }",
        "add restricted { W }",
        "add sources { W . 10.0.0.0/8 }",
    )


def test_rules_avoid_what_some_versions_of_nft_reject() -> None:
    """1.0.2: a number generator in a key, and a range of one port. 1.0.6: `meta l4proto` keys."""
    ports = [{"port": 80}, {"port": 81, "endPort": 81}, {"port": "http"}]
    policy = {"metadata": {"namespace": "a"}, "spec": {"ingress": [{"ports": ports}]}}
    text = " ".join(
        [
            nft_script_for_empty_table(IPV4),
            *(rule.expression for rule in build_nftables_allow_rules(policy, "Ingress", IPV4)),
        ]
    )
    assert not re.search(r"typeof|l4proto|\. (numgen|jhash)|\b(\d+)-\2\b", text)


def test_a_changed_endpoint_moves_at_most_one_other() -> None:
    """All later ones moved, in the copy for each address of a load balancer."""
    endpoints = [f"10.0.0.{host} . 80" for host in range(5)]
    subsets = [subset for size in range(6) for subset in combinations(endpoints, size)]
    for before, after in product(subsets, repeat=2):
        old = ServiceFrontend(before)
        new = keep_endpoint_slots(old, ServiceFrontend(after))
        assert sorted(new.endpoints) == list(after)
        changes = NftablesChangeSet(IPV4, set(INITIAL_CHAINS))
        changes.update_service_frontend("10.96.0.1 . 6 . 80", old, new)
        assert len(changes.added_slots) <= len(set(before) ^ set(after))
