"""No value of a Secret is left in what a sandbox gets, and changes of values still show."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from typing import Any

import pytest

from decube.kube.metadata import LAST_APPLIED_ANNOTATION
from decube.model.addons import sites
from decube.plans.secret_masks import SecretMask

PLAIN = "hunter2"
ENCODED = b64encode(PLAIN.encode()).decode()


def secret(**fields: Any) -> dict[str, Any]:  # noqa: ANN401
    return {"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "a"}, **fields}


@pytest.mark.parametrize(
    "obj",
    [
        secret(data={"a": ENCODED}),
        secret(data={"a": PLAIN + "!"}),
        secret(data={"a": [PLAIN]}),
        secret(data=PLAIN),
        secret(stringData={"a": PLAIN}),
        secret(stringdata={"a": PLAIN}),
        secret(metadata={"annotations": {LAST_APPLIED_ANNOTATION: PLAIN, "copy": PLAIN}}),
        {
            "kind": "ConfigMap",
            "metadata": {"labels": {"owner": "helm"}},
            "data": {"release": PLAIN},
        },
    ],
)
def test_no_value_is_left(obj: dict[str, Any]) -> None:
    masked = json.dumps(SecretMask().apply(obj))
    assert PLAIN not in masked
    assert ENCODED not in masked


def test_values_are_equal_only_if_they_were_and_only_within_a_plan() -> None:
    mask = SecretMask()
    stored = b64decode(mask.apply(secret(data={"a": ENCODED}))["data"]["a"]).decode()
    texts = secret(stringData={"same": PLAIN, "other": "x"})
    assert mask.apply(texts)["stringData"]["same"] == stored
    assert mask.apply(texts)["stringData"]["other"] != stored
    assert SecretMask().apply(texts)["stringData"]["same"] != stored


def test_the_credentials_of_a_registry_stay_json() -> None:
    masked = SecretMask().apply(secret(stringData={".dockerconfigjson": '{"auths": {}}'}))
    assert list(json.loads(masked["stringData"][".dockerconfigjson"])) == ["digest"]


def test_the_users_of_a_password_stay_valid_or_invalid() -> None:
    """Every such site seemed to be down already, so the deletion of its Secret was safe."""
    user, _, hashed = (entry := sites.hash_user("someone", PLAIN)).partition(":")
    mask = SecretMask()
    data = mask.apply(secret(data={"users": b64encode(entry.encode()).decode()}))["data"]
    (masked,) = sites.read_users(data)
    assert (user in masked, hashed in masked) == (False, False)
    with pytest.raises(ValueError, match="is not USER:HASH"):
        sites.read_users(mask.apply(secret(data={"users": ENCODED}))["data"])
