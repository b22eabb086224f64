"""What an upgrade changes in an installed add-on, and when it is undone."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from tests.support.orchestrator.controllers import snapshot_of

from decube.controllers.addons import plan_end_of_upgrade
from decube.kube.addons.manifests import container_of, image_of, is_older_image, read_addon
from decube.kube.addons.upgrade import PREVIOUS_IMAGE_ANNOTATION, upgrade_object
from decube.model.addons.names import IMAGE_ANNOTATION

NOW = datetime(2027, 1, 1, tzinfo=UTC)
EARLIER = "docker.io/library/traefik:v3.6.12"
PINNED = read_addon("ingress")[-1]


def installed(image: str, **annotations: str) -> dict[str, Any]:
    workload = read_addon("ingress")[-1]
    workload["metadata"] |= {"annotations": annotations, "uid": "1"}
    container_of(workload)["image"] = image
    return workload


@pytest.mark.parametrize(
    ("image", "is_older"),
    [("t:v3.6.12", True), ("t:v3.7", True), ("t:v3.8", False), ("t:v3.10.0", False), ("t", False)],
)
def test_images_are_ordered_by_version(image: str, *, is_older: bool) -> None:
    assert is_older_image(image, "t:v3.8.3") is is_older


def test_an_image_of_the_operator_stays() -> None:
    chosen = installed(EARLIER, **{IMAGE_ANNOTATION: EARLIER})
    for workload in (chosen, installed("mirror.example/traefik:v3.6.12")):
        assert image_of(upgrade_object(PINNED, workload)) == image_of(workload)


@pytest.mark.parametrize("strategy", [{"rollingUpdate": {"maxSurge": 0}}, {"type": "OnDelete"}])
def test_the_image_stays_if_no_old_pod_would_serve_during_a_failed_pull(strategy: object) -> None:
    workload = installed(EARLIER)
    workload["spec"]["updateStrategy"] = strategy
    assert image_of(upgrade_object(PINNED, workload)) == EARLIER


ROUTES = {"configMap": {"name": "decube-ingress-routes", "optional": True}}
PASSWORDS = {"secret": {"name": "decube-ingress-passwords", "optional": True}}
OWN = {"configMap": {"name": "own"}}


@pytest.mark.parametrize(
    ("before", "expected"),
    [
        (ROUTES, {"projected": {"sources": [ROUTES, PASSWORDS]}}),
        (
            {"projected": {"sources": [OWN, ROUTES]}},
            {"projected": {"sources": [OWN, ROUTES, PASSWORDS]}},
        ),
        (OWN, OWN),
        ({"emptyDir": {}}, {"emptyDir": {}}),
    ],
)
def test_an_upgrade_hides_no_file_of_the_operator(
    before: dict[str, Any], expected: dict[str, Any]
) -> None:
    """The pinned volume replaced the operator's, so Traefik lost its middlewares and routes."""
    workload = installed(EARLIER)
    workload["spec"]["template"]["spec"]["volumes"] = [{"name": "routes", **before}]
    container_of(workload)["volumeMounts"][0]["name"] = "routes"
    upgraded = upgrade_object(PINNED, workload)
    (mount,) = container_of(upgraded)["volumeMounts"]
    assert {"name": mount["name"], **expected} in upgraded["spec"]["template"]["spec"]["volumes"]
    assert upgrade_object(PINNED, upgraded) == upgraded


def test_a_newer_or_experimental_definition_stays() -> None:
    def definition(version: str, channel: str) -> dict[str, Any]:
        values = {"bundle-version": version, "channel": channel}
        annotations = {f"gateway.networking.k8s.io/{key}": text for key, text in values.items()}
        metadata = {"annotations": annotations}
        return {"kind": "CustomResourceDefinition", "metadata": metadata, "spec": version}

    pinned = definition("v1.7.0", "standard")
    assert upgrade_object(pinned, definition("v1.4.1", "standard")) == pinned
    for kept in (definition("v1.8.0", "standard"), definition("v1.4.1", "experimental")):
        assert upgrade_object(pinned, kept) == kept


def pod(image: str, waiting: str = "", age_s: int = 400) -> dict[str, Any]:
    created = f"{NOW - timedelta(seconds=age_s):%FT%TZ}"
    metadata = {"namespace": "kube-system", "name": image[-1], "creationTimestamp": created}
    state = {"waiting": {"reason": waiting}} if waiting else {"running": {}}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {**metadata, "labels": {"decube.io/addon": "ingress"}},
        "spec": {"containers": [{"name": "traefik", "image": image}]},
        "status": {
            "containerStatuses": [{"state": state}],
            "conditions": [{"type": "Ready", "status": str(not waiting)}],
        },
    }


def after(*pods: dict[str, Any]) -> tuple[str, bool]:
    """Return the image of an upgraded workload, and whether it could still return."""
    workload = upgrade_object(PINNED, installed(EARLIER))
    for step in plan_end_of_upgrade(workload, snapshot_of(NOW, *pods)):
        workload = step.mutate(workload)  # type: ignore[union-attr]
    return image_of(workload), PREVIOUS_IMAGE_ANNOTATION in workload["metadata"]["annotations"]


def test_an_upgrade_is_undone_if_a_node_cannot_get_the_image() -> None:
    new = image_of(PINNED)
    assert after(pod(EARLIER), pod(new, "ImagePullBackOff", age_s=60)) == (new, True)
    assert after(pod(EARLIER), pod(new, "ImagePullBackOff")) == (EARLIER, False)
    assert after(pod(EARLIER), pod(new)) == (new, True)
    assert after(pod(new)) == (new, False)
