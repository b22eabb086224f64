"""Ingresses get certificates from Pebble and from the Ingress CA, in a network without a way out.

A small proxy on port 80 does Traefik's part; containers/test_https.py has the real one.
"""

from __future__ import annotations

import base64
import http.client
import json
import re
import ssl
import threading
from contextlib import ExitStack, closing
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.support.network.http_server import responding, send
from tests.support.network.pebble import ADDRESS, DIRECTORY, Pebble, running_pebble
from tests.support.network.switch import Switch
from tests.support.nodes.agent import Cluster
from tests.support.orchestrator.https import ingress, wait_for_certificate
from tests.support.tools import require
from tests.support.users import logged_in
from tests.support.waiting import wait_until

from decube.kit.crypto.certificates import certificate_info, read_certificates
from decube.kube.kinds import INGRESSES, SECRETS
from decube.kube.teams.policy import TEAM_LABEL, annotation_key

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.support.cli import Cli

pytestmark = pytest.mark.requires("pebble", "pebble-challtestsrv", "root")
ORDER = "Added order"
OTHER_CLASS = """
apiVersion: networking.k8s.io/v1
kind: IngressClass
metadata: {name: other, annotations: {ingressclass.kubernetes.io/is-default-class: "true"}}
spec: {controller: example.com/other}
"""


class Lab(NamedTuple):
    switch: Switch
    server: Cluster
    pebble: Pebble
    cli: Cli
    closed_address: str

    def wait_for_problem(self, name: str, reason: str) -> str:
        """Return what `decube why` says."""
        self.server.objects.wait_for(
            INGRESSES, name, lambda item: reason in str(item["metadata"]["annotations"]), reason
        )
        self.server.wait_for_event(name, reason)
        return self.cli("why", f"ingress/{name}").stdout

    def enable(self, *options: str) -> None:
        done = self.cli("https", "enable", *self.pebble.options, *options)
        assert done.returncode == 0, done.stderr

    def routes(self) -> str:
        return self.server.objects.read("/api/v1/namespaces/kube-system/configmaps")


def _proxy_to(server: Cluster) -> HTTPServer:
    unverified = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    unverified.check_hostname, unverified.verify_mode = False, ssl.CERT_NONE

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            api = http.client.HTTPSConnection(server.kubernetes_address, context=unverified)
            with closing(api):
                api.request("GET", self.path)
                body = api.getresponse().read()
            is_foreign = self.headers["Host"].startswith("foreign.")
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\n" + (b"parked" if is_foreign else body))

        def log_message(self, *_: object) -> None:
            pass

    class Proxy(HTTPServer):
        def server_bind(self) -> None:  # without the lookup of its own name
            self.socket.bind(self.server_address)

    return Proxy((ADDRESS, 80), Handler)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lab]:
    directory, switch = tmp_path_factory.mktemp("https"), Switch()
    with ExitStack() as ending:
        ending.callback(switch.close)
        with switch.entered():
            pebble = ending.enter_context(running_pebble(directory / "pebble"))
            server = ending.enter_context(Cluster(directory))
            server.ensure_started()
            proxy = ending.enter_context(_proxy_to(server))
            threading.Thread(target=proxy.serve_forever, args=(0.05,), daemon=True).start()
            ending.callback(proxy.shutdown)
            cli = logged_in(server, "cluster-admin")
        yield Lab(switch, server, pebble, cli, switch.add().address)


@pytest.fixture
def lab(running: Lab) -> Iterator[Lab]:
    with running.switch.entered():
        yield running
        running.server.objects.delete(INGRESSES, *running.server.objects.list(INGRESSES))


def test_a_certificate_is_ordered_once_and_renewed_when_the_ca_asks(lab: Lab) -> None:
    server, hosts = lab.server, ("shop.example", "www.shop.example")
    lab.cli("https", "disable")
    server.objects.apply(ingress("shop", "acme", *hosts))
    assert "decube https enable" in lab.wait_for_problem("shop", "AcmeNotEnabled")
    assert "--agree-tos" in lab.cli("https", "enable", "--directory", DIRECTORY).stderr
    for host in hosts:
        lab.pebble.add_host(host, ADDRESS)
    before, validated = lab.pebble.count(ORDER), lab.pebble.count("set VALID")
    lab.enable("--email", "ops@shop.example")
    wait_until(lambda: lab.pebble.count("set VALID") >= validated + 2, "both hosts are valid")
    server.kill()
    server.ensure_started()
    first = wait_for_certificate(server, "shop")
    leaf = certificate_info(read_certificates(first.encode())[0])
    assert (sorted(leaf.names), "Pebble" in leaf.issuer) == (list(hosts), True)

    server.objects.delete(SECRETS, "shop")
    assert wait_for_certificate(server, "shop") == first
    assert lab.pebble.count(ORDER) == before + 1
    server.wait_for_event("shop", "CertificateIssued")
    status = json.loads(lab.cli("https", "status", "-o", "json").stdout)
    assert status["directory"] == DIRECTORY
    assert [(c["problem"], c["expires"][:10]) for c in status["certificates"]] == [
        ("", f"{leaf.not_after:%Y-%m-%d}")
    ]

    lab.pebble.suggest_renewal(first, "2020-01-01T00:00")
    _pretend_issued_long_ago(lab)
    lab.enable()
    wait_for_certificate(server, "shop", other_than=first)
    assert lab.pebble.count(ORDER) == before + 2
    assert lab.pebble.count("is a replacement of") == 1

    records = server.kubectl("get", "secrets", "-nkube-system", "-ldecube.io/acme-order", "-oname")
    damage = json.dumps({"stringData": {"record.json": "{"}})
    server.kubectl("patch", "-nkube-system", *records.split(), "-p", damage)
    lab.enable("--email", "other@shop.example")
    assert "delete secret/" in lab.wait_for_problem("shop", "OrderRecordDamaged")
    assert lab.pebble.count(ORDER) == before + 2
    server.kubectl("delete", "-nkube-system", *records.split())


def _pretend_issued_long_ago(lab: Lab) -> None:
    """No certificate is renewed in its first hour."""
    listing = ("get", "secrets", "-n", "kube-system", "-l", "decube.io/acme-order", "-o", "json")
    for secret in json.loads(lab.server.kubectl(*listing))["items"]:
        record = json.loads(base64.b64decode(secret["data"]["record.json"])) | {"issued_at_s": 0}
        patch = json.dumps({"stringData": {"record.json": json.dumps(record)}})
        lab.server.kubectl(
            "patch", "secret", "-nkube-system", secret["metadata"]["name"], "-p", patch
        )


@pytest.mark.slow
def test_a_wildcard_is_proven_in_dns_and_its_records_are_removed(lab: Lab, tmp_path: Path) -> None:
    records: dict[str, dict[str, Any]] = {}

    def powerdns(request: BaseHTTPRequestHandler) -> None:
        body = request.rfile.read(int(request.headers["content-length"] or 0))
        if request.headers["X-API-Key"] != "right-key":
            return send(request, b"{}", 401)
        for change in json.loads(body)["rrsets"] if request.command == "PATCH" else ():
            is_deleted = change["changetype"] == "DELETE"
            records[change["name"]] = change | ({"records": []} if is_deleted else {})
            values = [r["content"].strip('"') for r in records[change["name"]]["records"]]
            lab.pebble.set_texts(change["name"], values)
        return send(request, json.dumps({"kind": "Native", "rrsets": [*records.values()]}).encode())

    def enable_with(key: str) -> None:
        (file := tmp_path / "dns.txt").write_text(f"auth_token={key}\npdns_server=http://{api}\n")
        lab.enable(
            "--dns-provider=powerdns", "--dns-zone=zone.example", f"--dns-credentials={file}"
        )

    lab.enable()
    lab.server.objects.apply(ingress("wild", "acme", "*.zone.example", "zone.example"))
    assert "no DNS provider" in " ".join(
        lab.wait_for_problem("wild", "InvalidCertificateRequest").split()
    )
    with responding(powerdns) as api:
        enable_with("wrong-key")
        cause = " ".join(lab.wait_for_problem("wild", "OrderFailed").split())
        assert "powerdns failed: HTTP status 401" in cause
        enable_with("right-key")
        chain = wait_for_certificate(lab.server, "wild")
    leaf = certificate_info(read_certificates(chain.encode())[0])
    assert sorted(leaf.names) == ["*.zone.example", "zone.example"]
    assert records["_acme-challenge.zone.example."]["records"] == []
    lab.server.kubectl("delete", "secrets", "-nkube-system", "-ldecube.io/acme-order")


def test_the_self_check_names_the_cause_and_orders_nothing(lab: Lab) -> None:
    lab.enable()
    before = lab.pebble.count(ORDER)
    lab.pebble.add_host("closed.example", lab.closed_address)
    lab.pebble.add_host("foreign.example", ADDRESS)
    lab.pebble.add_host("local.example", "127.0.0.1")
    for name, reason, cause in (
        ("unknown", "HostNotInDns", "DNS has no address for unknown.example"),
        ("closed", "Port80Unreachable", "port 80 of closed.example"),
        ("foreign", "WrongAddress", "another server has port 80"),
        ("local", "WrongAddress", "a loopback address"),
    ):
        lab.server.objects.apply(ingress(name, "acme"))
        assert cause in " ".join(lab.wait_for_problem(name, reason).split())
    assert lab.pebble.count(ORDER) == before
    lab.pebble.add_host("unknown.example", ADDRESS)
    wait_for_certificate(lab.server, "unknown")


def test_deploy_asks_once_and_ends_with_a_certificate_or_the_cause(
    lab: Lab, tmp_path: Path
) -> None:
    server, file = lab.server, tmp_path / "compose.yaml"
    cli = lab.cli.with_variables(PATH=str(require("decube-compose").parent))
    deploy = ("deploy", "-f", str(file), "--name", "app", "--domain")
    lab.cli("https", "disable")
    file.write_text("services: {web: {image: a, ports: ['80:80'], healthcheck: {test: 'true'}}}")
    first = (*deploy, "app.example", "--acme-directory", DIRECTORY, "--timeout=1s")
    assert re.search("add --enable-ingress to .* and --agree-tos to ", cli(*first).stderr)
    _, shown = cli.on_a_terminal(*first, typed="n\n", after="[y/N]")
    assert f"terms of service ({DIRECTORY})" in shown
    assert "ACME CA: none" in lab.cli("https", "status").stdout

    server.kubectl("create", "-f-", given=OTHER_CLASS)
    _, shown = cli.on_a_terminal(*first, typed="y\n", after="[y/N]")
    assert "web is not ready" in shown  # There is no node yet.
    assert f"ACME CA: {DIRECTORY}" in lab.cli("https", "status").stdout

    lab.enable()
    lab.pebble.add_host("app.example", ADDRESS)
    with server.simulated_nodes(1):
        done = cli(*deploy, "app.example")
        assert done.stdout == "revision 2 of app is running at https://app.example\n", done.stderr
        assert "app.example-tls" in server.kubectl("get", "secrets", "-napp")
        assert cli(*deploy, "typo.example", "--no-wait").returncode == 0
        wait_until(lambda: "DNS has no" in cli("https", "status", "-napp").stdout, "it is checked")
        done = cli(*deploy, "typo.example", "--timeout=1s")
    assert "typo.example does not work: DNS has no address" in done.stderr
    assert (done.returncode != 0, done.stdout) == (True, "")
    server.kubectl("delete", "ingress", "-napp", "--all")
    server.kubectl("delete", "ingressclass", "other")


def test_a_failed_validation_is_not_repeated_after_a_restart(lab: Lab) -> None:
    lab.enable("--no-self-check")
    lab.pebble.add_host("firewall.example", lab.closed_address)
    lab.server.objects.apply(ingress("firewall", "acme"))
    assert "open port 80" in lab.wait_for_problem("firewall", "OrderFailed")
    report = lab.cli("doctor", "cluster/workloads")
    assert "the CA reports connection" in " ".join(report.stdout.split())
    before = lab.pebble.count(ORDER)
    lab.server.kill()
    lab.server.ensure_started()
    # The same reconciliation passes `firewall` first.
    lab.server.objects.apply(ingress("later", "cluster-ca"))
    wait_for_certificate(lab.server, "later")
    assert lab.pebble.count(ORDER) == before


def test_the_ingress_ca_is_not_the_clusters_and_spares_other_secrets(lab: Lab) -> None:
    server = lab.server
    server.objects.apply(ingress("wiki", "cluster-ca"))
    first = wait_for_certificate(server, "wiki")
    leaf = read_certificates(first.encode())[0]
    (root,) = read_certificates(lab.cli("https", "ca").stdout.encode())
    leaf.verify_directly_issued_by(root)
    assert certificate_info(leaf).purposes == ("server",)
    published = json.loads(server.objects.read("/api/v1/namespaces/default/configmaps"))
    trusted = read_certificates(published["items"][0]["data"]["ca.crt"].encode())
    assert root.public_key() not in [authority.public_key() for authority in trusted]
    server.objects.apply(ingress("wiki", "cluster-ca", "wiki.example", "*.wiki.example"))
    wait_for_certificate(server, "wiki", other_than=first)
    wait_until(lambda: "Host(`wiki.example`)" in lab.routes(), "HTTP is redirected")

    own = {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "own"}, "data": {"a": "Yg=="}}
    server.objects.apply(own)
    server.objects.apply(ingress("own", "cluster-ca"))
    assert "does not manage it" in lab.wait_for_problem("own", "SecretNotManaged")
    assert server.objects.get(SECRETS, "own")["data"] == own["data"]
    server.objects.delete(SECRETS, "own")
    wait_for_certificate(server, "own")
    server.objects.wait_for(
        INGRESSES, "own", lambda item: len(item["metadata"]["annotations"]) == 1, "it recovers"
    )


def test_the_web_page_is_not_published_without_access_control(lab: Lab) -> None:
    done = lab.cli("https", "publish", "decube.example", "--certificate", "cluster-ca")
    assert "cannot publish the web page: access control is off" in done.stderr
    assert 'service\\":\\"web\\"' not in lab.routes()
    with closing(http.client.HTTPConnection(lab.server.rest_address)) as connection:
        connection.request("GET", "/", headers={"Decube-Published": "true"})
        assert connection.getresponse().status == 403


def test_the_host_of_the_web_page_is_reserved(lab: Lab) -> None:
    """Whoever could create an Ingress got the requests for it, with their tokens."""

    def rejection(namespace: str, item: dict[str, Any]) -> str:
        file = lab.server.directory / "ingress.json"
        file.write_text(json.dumps(item))
        return lab.cli("apply", "-n", namespace, "-f", str(file)).stderr

    def with_priority(key: str, value: str) -> dict[str, Any]:
        item = ingress("other", "cluster-ca")
        item["metadata"]["annotations"][f"traefik.ingress.kubernetes.io/{key}"] = value
        return item

    web = ingress("decube-web", "cluster-ca", "decube.corp.example")
    rivals = [
        (ingress("other", "acme", "decube.corp.example"), "the host of DeCube's web page"),
        (ingress("other", "cluster-ca", "*.corp.example"), "covers DeCube's web page"),
        (with_priority("router.priority", str(2**63 - 1001)), "could outrank"),
        (with_priority("router.PRIORITY", hex(2**63 - 1001)), "could outrank"),
    ]
    for rival, _ in rivals:
        assert rejection("default", rival) == ""
        assert "the Ingress default/other" in rejection("kube-system", web)
        lab.server.objects.delete(INGRESSES, "other")
    assert rejection("kube-system", web) == ""
    for rival, cause in rivals:
        assert cause in rejection("default", rival)
    assert rejection("default", with_priority("router.priority", "1000")) == ""
    assert lab.cli("https", "unpublish").returncode == 0
    assert rejection("default", rivals[0][0]) == ""


def test_a_namespace_orders_only_its_share(lab: Lab) -> None:
    def problems() -> list[str]:
        status = json.loads(lab.cli("https", "status", "-n", "busy", "-o", "json").stdout)
        return [c["problem"] or c["expires"][:2] for c in status["certificates"]]

    def allow(certificates: int) -> None:
        limit = f"decube.io/certificates-max={certificates}"
        lab.server.kubectl("annotate", "namespace", "busy", "--overwrite", limit)

    lab.enable()
    before = lab.pebble.count(ORDER)
    lab.server.kubectl("create", "namespace", "busy")
    allow(3)
    for name in ("first", "second"):
        lab.pebble.add_host(f"{name}.example", ADDRESS)
        lab.server.kubectl("create", "-nbusy", "-f-", given=json.dumps(ingress(name, "acme")))
    wait_until(lambda: problems()[0] == "20" and "a week" in problems()[1], "only one is ordered")
    assert lab.pebble.count(ORDER) == before + 1
    allow(5)
    wait_until(lambda: problems() == ["20", "20"], "both have certificates")
    lab.server.kubectl("delete", "ingress", "-nbusy", "--all")


def test_a_team_that_loses_a_host_gets_no_more_certificates_for_it(lab: Lab) -> None:
    def apply_team(host: str) -> None:
        annotations = {annotation_key("hosts"): host}
        metadata = {"name": "team", "labels": {TEAM_LABEL: "true"}, "annotations": annotations}
        lab.server.objects.apply({"apiVersion": "v1", "kind": "Namespace", "metadata": metadata})

    def certificate() -> dict[str, str]:
        status = json.loads(lab.cli("https", "status", "-n", "team", "-o", "json").stdout)
        return dict(status["certificates"][0])

    apply_team("team.example")
    lab.server.kubectl("create", "-nteam", "-f-", given=json.dumps(ingress("team", "cluster-ca")))
    wait_until(lambda: certificate()["expires"], "it has a certificate")
    apply_team("other.example")
    wait_until(lambda: "not a host of this namespace" in certificate()["problem"], "it is denied")
    wait_until(lambda: "team.example" not in lab.routes(), "its host is not redirected")
