"""The add-on `cert-manager` issues certificates, from a private CA and with ACME."""

from __future__ import annotations

import base64
import json
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from cryptography import x509
from tests.support.nodes.traefik import TRAEFIK_IMAGE
from tests.support.orchestrator.operators import (
    MARKS,
    TIMEOUT,
    OperatorLab,
    add_image,
    operator_lab,
)
from tests.support.tools import require
from tools.conformance.image_store import Link
from tools.conformance.machines import LabError

if TYPE_CHECKING:
    from collections.abc import Iterator

pytestmark = [*MARKS, pytest.mark.requires("curl")]
VERSION = "v1.21.1"
HOST = "shop.default.svc.cluster.local"


@pytest.fixture(scope="module")
def lab() -> Iterator[OperatorLab]:
    files = {"/cert-manager": require("operators") / "cert-manager"}
    for name in ("acmesolver", "cainjector", "controller", "webhook"):
        image = f"quay.io/jetstack/cert-manager-{name}:{VERSION}"
        add_image(image, files, {name: Link("cert-manager")}, entrypoint=f"/{name}")
    add_image("ghcr.io/letsencrypt/pebble:2", {"/pebble": require("pebble")})
    add_image(TRAEFIK_IMAGE, {"/traefik": require("traefik")})
    with operator_lab("cert-manager") as lab:
        for addon in ("cert-manager", "ingress"):
            lab.control.run("decube", "addons", "enable", addon, TIMEOUT)
        lab.apply("-f", Path(__file__).with_name("cert_manager.yaml"))
        lab.wait_for("condition=Ready", "pod/pebble")
        yield lab


def test_its_webhook_rejects_an_invalid_certificate(lab: OperatorLab) -> None:
    with pytest.raises(LabError, match=r"webhook\.cert-manager\.io.*duration must be greater"):
        lab.kubectl("patch", "certificate/root", "--type=merge", '-p={"spec": {"duration": "1s"}}')


def test_a_changed_certificate_is_issued_again_and_reaches_its_pod(lab: OperatorLab) -> None:
    names = {"spec": {"dnsNames": ["pebble.default.svc", "pebble"]}}
    lab.kubectl("patch", "certificate/pebble", "--type=merge", "-p", json.dumps(names))
    lab.wait_for("jsonpath={.status.revision}=2", "certificate/pebble")

    issued = base64.b64decode(lab.get("secret/pebble")["data"]["tls.crt"]).decode()
    extensions = x509.load_pem_x509_certificate(issued.encode()).extensions
    assert (
        x509.DNSName("pebble")
        in extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    )
    read = ("exec", "pebble", "--", "cat", "/tls/tls.crt")
    lab.wait_until(lambda: lab.kubectl(*read) == issued, "the volume has the new certificate")


def test_an_ingress_gets_a_certificate_with_acme(lab: OperatorLab, tmp_path: Path) -> None:
    acme = {
        "server": "https://pebble.default.svc:14000/dir",
        "caBundle": lab.get("secret/root")["data"]["ca.crt"],
        "privateKeySecretRef": {"name": "account"},
        "solvers": [{"http01": {"ingress": {"ingressClassName": "traefik"}}}],
    }
    issuer = {"apiVersion": "cert-manager.io/v1", "kind": "Issuer", "metadata": {"name": "acme"}}
    (tmp_path / "issuer.json").write_text(json.dumps(issuer | {"spec": {"acme": acme}}))
    lab.apply("-f", tmp_path / "issuer.json")
    rule = f"--rule={HOST}/*=shop:80,tls=shop"
    lab.kubectl("create", "ingress", "shop", rule, "--annotation=cert-manager.io/issuer=acme")
    lab.wait_for("condition=Ready", "certificate/shop")

    root = tmp_path / "root.pem"
    management = "/api/v1/namespaces/default/services/https:pebble:management/proxy"
    root.write_text(lab.kubectl("get", "--raw", f"{management}/roots/0"))
    node = lab.get("ingress/shop")["status"]["loadBalancer"]["ingress"][0]["ip"]
    fetch = ("curl", "-sSI", "--cacert", root, "--resolve", f"{HOST}:443:{node}", f"https://{HOST}")
    lab.wait_until(lambda: lab.control.run(*fetch), "Traefik serves the certificate")
    solvers = ("pods,services,ingresses", "--selector=acme.cert-manager.io/http01-solver")
    lab.wait_until(lambda: not lab.get(*solvers)["items"], "the solver is removed")

    lab.kubectl("delete", "ingress/shop")
    kinds = ("certificates,certificaterequests,orders", "--output=name")
    lab.wait_until(lambda: "/shop" not in lab.kubectl("get", *kinds), "its dependents are deleted")
