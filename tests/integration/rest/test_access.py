"""The routes of access control, while it is off."""

from __future__ import annotations

from typing import TYPE_CHECKING

import pytest
from tests.integration.rest.test_pods import rejection

if TYPE_CHECKING:
    from tests.support.api import RestApi

ROLE = "/api/v1/access/clusterroles/a"
NAMES = {"apiVersion": "rbac.authorization.k8s.io/v1", "kind": "ClusterRole"}
RULE = {"apiGroups": [""], "resources": ["pods"], "verbs": ["get"]}


@pytest.mark.parametrize(
    ("role", "field"),
    [
        ({"rules": [{**RULE, "resourceName": ["a"]}]}, "rules[0].resourceName"),
        ({"rules": [{**RULE, "verbs": []}]}, "rules[0].verbs"),
        ({"metadata": {"name": "b"}}, "metadata.name"),
        ({"kind": "Role"}, "kind"),
        ({"subjects": []}, "subjects"),
        (
            {"aggregationRule": {"clusterRoleSelectors": [{"matchLabels": {"a": {}}}]}},
            "aggregationRule.clusterRoleSelectors[...].matchLabels[...]",
        ),
    ],
)
async def test_a_wrong_role_is_rejected_by_field(
    api: RestApi, role: dict[str, object], field: str
) -> None:
    """A label that is not a text caused an internal error."""
    response = await api.client.put(ROLE, json={**NAMES, **role})
    assert response.json()["error"]["details"]["field"].startswith(field.partition("[...]")[0])
    rejection(response, response.status_code, "invalid")
    assert response.status_code in (400, 422)
    assert (await api.client.get(ROLE)).status_code == 404


async def test_a_selector_of_a_role_may_name_an_invalid_label(api: RestApi) -> None:
    """Kubernetes rejects it, but earlier releases did not, and the other values select roles."""
    expression = {"key": "team", "operator": "In", "values": ["web", "data science"]}
    rule = {"clusterRoleSelectors": [{"matchExpressions": [expression]}]}
    for status in (201, 200):
        response = await api.client.put(ROLE, json={**NAMES, "aggregationRule": rule})
        assert response.status_code == status
    assert (await api.client.delete(ROLE)).is_success


async def test_only_an_administrators_token_turns_access_control_on(api: RestApi) -> None:
    access = "/api/v1/access"
    assert (await api.client.put(access, json={"is_on": True})).status_code == 401
    created = (await api.client.post(f"{access}/tokens", json={"name": "bob"})).json()
    headers = {"Authorization": f"Bearer {created['token']}"}
    rejected = await api.client.put(access, json={"is_on": True}, headers=headers)
    assert rejected.status_code == 403
    assert (await api.client.get(access)).json()["is_on"] is False
