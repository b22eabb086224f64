"""Ingresses that request certificates, and their Secrets."""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING, Any

from decube.kube.kinds import SECRETS

if TYPE_CHECKING:
    from tests.support.nodes.agent import Cluster


def ingress(name: str, issuer: str, *hosts: str, service: str = "") -> dict[str, Any]:
    """Return an Ingress whose Secret has its name. Its host is `NAME.example` by default."""
    hosts = hosts or (f"{name}.example",)
    backend = {"service": {"name": service, "port": {"number": 80}}}
    http = {"http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "Ingress",
        "metadata": {"name": name, "annotations": {"decube.io/certificate": issuer}},
        "spec": {
            "rules": [{"host": host, **(http if service else {})} for host in hosts],
            "tls": [{"hosts": list(hosts), "secretName": name}],
        },
    }


def wait_for_certificate(cluster: Cluster, name: str, other_than: str = "") -> str:
    """Return the chain in a Secret, once it has a new one."""

    def chain_of(secret: dict[str, Any]) -> str:
        return base64.b64decode(secret["data"]["tls.crt"]).decode()

    what = f"{name} has a new certificate"
    return chain_of(
        cluster.objects.wait_for(SECRETS, name, lambda s: chain_of(s) != other_than, what)
    )
