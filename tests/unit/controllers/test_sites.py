"""The passwords and redirects that Traefik gets for Ingresses."""

from __future__ import annotations

import base64
import json
from datetime import UTC, datetime
from typing import Any

import pytest
from tests.support.orchestrator.controllers import snapshot_of

from decube.controllers.https.passwords import IngressPasswordController
from decube.controllers.https.redirects import review_redirects
from decube.controllers.https.room import split_by_room
from decube.kube.errors import StatusError
from decube.kube.teams.ingresses import find_ingress_violations
from decube.kube.teams.policy import TEAM_LABEL, annotation_key, team_of
from decube.model.addons import sites
from decube.registry.admission.plugins.sites import admit_site

NOW = datetime(2027, 1, 1, tzinfo=UTC)
SYSTEM: Any = {"metadata": {"name": "kube-system"}}
TEAM: Any = {
    "apiVersion": "v1",
    "kind": "Namespace",
    "metadata": {
        "name": "team",
        "labels": {TEAM_LABEL: "true"},
        "annotations": {annotation_key("hosts"): "team.test"},
    },
}
PASSWORD = {sites.PASSWORD_ANNOTATION: "users"}


def site(name: str, host: str, annotations: dict[str, str], namespace: str = "a") -> Any:  # noqa: ANN401
    metadata = {"namespace": namespace, "name": name, "uid": name, "annotations": dict(annotations)}
    kind = {"apiVersion": "networking.k8s.io/v1", "kind": "Ingress"}
    return {**kind, "metadata": metadata, "spec": {"rules": [{"host": host}]}}


def secret(namespace: str, **values: str) -> dict[str, Any]:
    data = {key: base64.b64encode(text.encode()).decode() for key, text in values.items()}
    metadata = {"namespace": namespace, "name": "users"}
    return {"apiVersion": "v1", "kind": "Secret", "metadata": metadata, "data": data}


def middlewares_in(step: Any) -> dict[str, Any]:  # noqa: ANN401
    written = json.loads(base64.b64decode(step.obj["data"]["passwords.yaml"]))
    return dict(written["http"]["middlewares"])


def test_an_ingress_names_its_middleware_exactly_while_it_has_a_password() -> None:
    others = {sites.MIDDLEWARES_ANNOTATION: f"own@file,{sites.PENDING_MIDDLEWARE}"}
    admit_site(ingress := site("web", "a.test", PASSWORD | others))
    listed = ingress["metadata"]["annotations"][sites.MIDDLEWARES_ANNOTATION]
    assert listed == f"{sites.middleware_name(ingress)}@file,own@file"
    assert ingress["spec"]["ingressClassName"] == "traefik"
    del ingress["metadata"]["annotations"][sites.PASSWORD_ANNOTATION]
    admit_site(ingress)
    assert ingress["metadata"]["annotations"] == {sites.MIDDLEWARES_ANNOTATION: "own@file"}


@pytest.mark.parametrize(
    ("host", "annotations", "cause"),
    [
        ("a.test", PASSWORD | {sites.CLASS_ANNOTATION: "nginx"}, "only the class traefik"),
        ("a.test", {sites.PASSWORD_ANNOTATION: ""}, "name of a Secret"),
        ("a.test", {sites.REDIRECT_ANNOTATION: "https://b.test/"}, "must be a host name"),
        ("a.test", {sites.REDIRECT_ANNOTATION: "a.test"}, "another host"),
        ("*.a.test", {sites.REDIRECT_ANNOTATION: "b.test"}, "none for many hosts"),
    ],
)
def test_what_cannot_work_is_rejected(host: str, annotations: dict[str, str], cause: str) -> None:
    with pytest.raises(StatusError, match=cause):
        admit_site(site("web", host, annotations))


def test_a_team_may_name_only_the_middleware_of_its_own_password() -> None:
    def violations(annotations: dict[str, str]) -> list[str]:
        admit_site(ingress := site("web", "team.test", annotations, "team"))
        team = team_of(TEAM)
        assert team
        return list(find_ingress_violations(ingress, team))

    assert violations(PASSWORD) == []
    assert violations(PASSWORD | {sites.MIDDLEWARES_ANNOTATION: "published@file"})


def test_an_unusable_secret_closes_only_its_own_site() -> None:
    ingresses = [site("web", "a.test", PASSWORD, namespace) for namespace in "abc"]
    secrets = secret("a", username="ann", password="password\n"), secret("b", users="ann:{{ . }}")  # noqa: S106
    plan = IngressPasswordController().plan(SYSTEM, snapshot_of(NOW, *ingresses, *secrets))
    steps: list[Any] = plan.steps
    settings = {"users": ["ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g="], "removeHeader": False}
    middlewares = {sites.middleware_name(ingresses[0]): {"basicAuth": settings}}
    assert middlewares_in(steps[0]) == middlewares
    # None has passed admission, as on a server of an earlier release.
    for step, ingress in zip(steps[1:], ingresses, strict=True):
        assert sites.middleware_name(ingress) in str(step.mutate(ingress))


def test_a_redirect_forms_no_loop_and_takes_no_host_of_another() -> None:
    pairs = ("a", "b"), ("b", "c"), ("c", "a"), ("a", "d"), ("team", "a")
    ingresses = [
        site(str(number), f"{host}.test", {sites.REDIRECT_ANNOTATION: f"{target}.test"})
        for number, (host, target) in enumerate(pairs)
    ]
    assert [r.denial for r in review_redirects(snapshot_of(NOW, TEAM, *ingresses))] == [
        "",
        "",
        "an older Ingress redirects back to c.test",
        "an older Ingress redirects a.test elsewhere",
        "team.test is not a host of this namespace",
    ]


def test_a_namespace_cannot_take_all_the_room() -> None:
    entries = [(site("web", "", {}, namespace), namespace * 8) for namespace in "aaaaab"]
    assert split_by_room(entries, 30)[0] == ["a" * 8, "b" * 8, "a" * 8]


def test_a_site_with_its_own_certificate_asks_for_no_password_over_http() -> None:
    admit_site(ingress := site("web", "a.test", PASSWORD))
    ingress["spec"]["tls"] = [{"hosts": ["a.test"], "secretName": "own"}]
    users = secret("a", users="ann:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=")
    (step,) = IngressPasswordController().plan(SYSTEM, snapshot_of(NOW, ingress, users)).steps
    middlewares = middlewares_in(step)
    chain = middlewares[sites.middleware_name(ingress)]["chain"]["middlewares"]
    assert [next(iter(middlewares[name])) for name in chain] == ["redirectScheme", "basicAuth"]
