"""The patch in a webhook's response."""

import pytest

from decube.registry.admission.webhooks.admission_review import (
    AdmissionResponse,
    WebhookFailed,
    parse_patch,
)


@pytest.mark.parametrize("patch", ["é", "a", "ew=="])
def test_an_undecodable_patch_is_a_failure_of_the_webhook(patch: str) -> None:
    with pytest.raises(WebhookFailed, match="undecodable patch"):
        parse_patch(AdmissionResponse(patch=patch))
