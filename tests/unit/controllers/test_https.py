"""Who may have a certificate, when it is renewed, and how long a failure pauses its orders."""

from __future__ import annotations

import ssl
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any, cast

import pytest
from cryptography.hazmat.primitives.asymmetric import ec
from tests.support.network.http_server import responding, send
from tests.support.orchestrator.controllers import snapshot_of
from tests.support.orchestrator.https import ingress

from decube.controllers.https.acme_client import AcmeClient
from decube.controllers.https.limits import Limits
from decube.controllers.https.orders import plan_renewal_s
from decube.controllers.https.records import CaFailure, OrderRecord
from decube.controllers.https.requests import (
    collect_requests,
    list_marked_ingresses,
    review_requests,
    validate_request,
)
from decube.controllers.https.routes import IngressRouteController
from decube.kit.clock import SystemClock
from decube.kit.crypto.ca import LeafRequest, Validity, create_root_ca, issue_certificate
from decube.kit.crypto.pem import load_pem_pair
from decube.model.https import AcmeSettings

if TYPE_CHECKING:
    from decube.kube.api import Ingress, Namespace

START = datetime(2027, 1, 1, tzinfo=UTC)
DAY = timedelta(days=1)
TEAMS = {"shop": ["shop.example.com"], "blog": ["*.blog.example.com"]}


def violations(namespace: str, *ingresses: dict[str, Any]) -> str:
    requests = collect_requests(cast("tuple[Ingress]", ingresses))
    problems = (validate_request(request, namespace, TEAMS) for request in requests)
    return "".join(problem.message for problem in problems if problem)


@pytest.mark.parametrize(
    ("namespace", "host", "is_allowed"),
    [
        ("shop", "shop.example.com", True),
        ("blog", "*.blog.example.com", True),
        ("default", "wiki.example.com", True),
        ("shop", "wiki.example.com", False),
        ("shop", "en.blog.example.com", False),
        ("default", "shop.example.com", False),
        ("default", "*.example.com", False),
        ("default", "*.en.blog.example.com", False),
    ],
)
def test_only_a_team_gets_its_hosts(namespace: str, host: str, *, is_allowed: bool) -> None:
    assert (violations(namespace, ingress("a", "cluster-ca", host)) == "") is is_allowed


def test_invalid_requests_name_their_fault() -> None:
    assert "unknown value" in violations("default", ingress("a", "letsencrypt"))
    assert "cannot prove *.a.test" in violations("default", ingress("a", "acme", "*.a.test"))
    assert "different CAs" in violations(
        "default", ingress("a", "acme"), ingress("a", "cluster-ca")
    )
    assert "needs hosts" in violations("default", ingress("a", "acme") | {"spec": {}})


def stored(number: int, namespace: str, *hosts: str) -> dict[str, Any]:
    """Return an Ingress. Those with a higher number are older."""
    item = ingress(f"i{number}", "acme", *hosts)
    created = START - timedelta(seconds=number)
    item["metadata"] |= {"namespace": namespace, "creationTimestamp": f"{created:%FT%TZ}"}
    return item


def denials(*items: dict[str, Any]) -> dict[str, str]:
    snapshot = snapshot_of(START, *items)
    reviewed = review_requests(snapshot, "a", list_marked_ingresses(snapshot, "a"), {})
    return {request.secret_name: problem.message for request, problem in reviewed if problem}


def test_the_newest_requests_exceed_a_namespaces_limits() -> None:
    assert denials(*(stored(number, "a") for number in range(51))) == {
        "i0": "the namespace may have 50 certificates"
    }
    large = [stored(n, "a", *(f"{m}.{n}.example" for m in range(70))) for n in (1, 2, 3)]
    assert denials(*large, stored(0, "a")) == {
        "i1": "the namespace may have certificates for 200 hosts"
    }


def test_nobody_else_gets_a_certificate_for_the_web_page() -> None:
    web = stored(1, "kube-system", "decube.example")
    web["metadata"]["name"] = "decube-web"
    assert "reserved" in denials(web, stored(2, "a", "decube.example"))["i2"]


def test_first_orders_are_limited_for_each_week_and_in_total() -> None:
    def denial(days_ago: int, count: int, directory: str = "ca") -> str:
        created_at_s = (START - days_ago * DAY).timestamp()
        records = [OrderRecord(directory=directory, created_at_s=created_at_s)] * count
        problem = Limits().check_first_order(records, "ca", START.timestamp())
        return f"{problem.message}; {problem.next_step}" if problem else ""

    assert denial(6, 19) == denial(7, 149) == denial(0, 20, "staging") == ""
    assert "20 new certificates a week; wait until 2027-01-02 00:00 UTC" in denial(6, 20)
    assert "150 different certificates" in denial(7, 150)


def test_the_routes_of_many_namespaces_fit_into_their_config_map() -> None:
    domain = ".".join(["x" * 60] * 4)
    items = [stored(n, f"n{n}", *(f"{m}.{n}.{domain}" for m in range(100))) for n in range(25)]
    api = {"metadata": {"namespace": "default", "name": "kubernetes"}}
    api |= {"apiVersion": "v1", "kind": "Service", "spec": {"clusterIP": "10.96.0.1"}}  # type: ignore[dict-item]
    system = cast("Namespace", {"metadata": {"name": "kube-system"}})
    plan = IngressRouteController("", tuple).plan(system, snapshot_of(START, api, *items))
    assert len(text := str(plan.steps)) < 2**20
    assert (f"`0.24.{domain}`" in text, f"`0.0.{domain}`" in text) == (True, False)
    assert {event.reason for event in plan.events} == {"RoutesFull"}


def test_ingresses_with_one_secret_share_a_certificate() -> None:
    both = [ingress("a", "acme", "b.test"), ingress("a", "acme", "a.test")]
    (request,) = collect_requests(cast("list[Ingress]", both))
    assert request.hosts == ["a.test", "b.test"]


@pytest.mark.parametrize(
    ("suggested_day", "day"), [(None, 60), (40, 40), (-5, 1 / 24), (100, 81)], ids=str
)
def test_renewal_follows_the_ca_within_bounds(suggested_day: int | None, day: float) -> None:
    start = datetime(2027, 1, 1, tzinfo=UTC)
    chain = create_root_ca("any", Validity(start, 90 * DAY, timedelta())).certificate.decode()
    suggested = None if suggested_day is None else start + suggested_day * DAY
    assert plan_renewal_s(chain, start.timestamp(), suggested) == (start + day * DAY).timestamp()


def test_rejected_orders_stay_below_five_an_hour() -> None:
    record, times_s = OrderRecord(order_url="https://ca.test/1"), [0.0]
    for _ in range(40):
        record.note_failure(CaFailure("no", ""), times_s[-1])
        times_s.append(record.retry_at_s)
    assert times_s[:5] == [0, 300, 900, 2100, 4500]
    assert (times_s[-1] - times_s[-2], record.order_url) == (6 * 3600, "")


def test_a_rate_limit_blocks_for_as_long_as_the_ca_says() -> None:
    validity = Validity(SystemClock().now(), DAY)
    root, tls = create_root_ca("root", validity), ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    leaf = LeafRequest("ca", ["127.0.0.1"], server=True, client=False)
    load_pem_pair(tls, *issue_certificate(root.signer(), leaf, validity))
    body = b'{"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many"}'
    with responding(lambda request: send(request, body, 429, {"Retry-After": "7200"}), tls) as ca:
        settings = AcmeSettings(
            directory=f"https://{ca}/", terms_agreed_at="now", ca_pem=root.certificate.decode()
        )
        client = AcmeClient(settings, ec.generate_private_key(ec.SECP256R1()), SystemClock())
        with pytest.raises(CaFailure, match="rateLimited: too many") as raised:
            client.advance_order(f"https://{ca}/order", "", ["a.test"])
    record = OrderRecord(order_url="kept")
    record.note_failure(raised.value, 0)
    assert (record.blocked_until_s, record.order_url) == (7200, "kept")
