"""Errors of the Kubernetes API get hints that fit their cause."""

import pytest

from decube.client.kubernetes import errors
from decube.client.kubernetes.errors import error_from_status
from decube.kit.errors import DecubeError, Denied, Invalid, Unavailable


def error_with_cause(cause: str) -> DecubeError:
    details = {"causes": [{"reason": cause}]}
    return error_from_status({"reason": "ServiceUnavailable", "message": "no", "details": details})


def test_the_hint_for_an_absent_agent_points_to_its_node() -> None:
    error = error_with_cause("AgentUnreachable")
    assert isinstance(error, Unavailable)
    assert "decube nodes list" in str(error.details["hint"])


def test_a_server_that_responds_is_not_said_to_be_down() -> None:
    """Without quorum, the default hint advised starting another server."""
    error = error_from_status({"reason": "Timeout", "message": "the store did not respond"})
    assert "decube doctor" in str(error.details["hint"])


def test_a_simulated_node_is_not_worth_another_try() -> None:
    """The hint was to try again and to run `decube doctor`."""
    error = error_with_cause("SimulatedNode")
    assert isinstance(error, Unavailable)
    assert "real node" in str(error.details["hint"])


@pytest.mark.parametrize(
    ("reason", "message", "kind"),
    [
        ("Forbidden", 'User "a" cannot create resource "pods"', errors.NotAuthorized),
        ("Forbidden", 'shop/web: serviceaccount "web" not found', errors.MissingAccount),
        ("Forbidden", 'pod rejected: RuntimeClass "kata" not found', errors.MissingDependency),
        ("Forbidden", "status unknown for quota: team", errors.QuotaPending),
        ("Forbidden", "exceeded quota: team", Denied),
        ("Invalid", 'Pod "web" is invalid: spec: Required value', errors.ObjectInvalid),
        ("BadRequest", "the webhook says: image not found", Invalid),
        ("InternalError", "failed to create typed patch object (a): b", errors.ObjectMistyped),
        ("InternalError", 'failed calling webhook "a": timeout', errors.WebhookFailed),
        (
            "InternalError",
            'failed calling webhook "a": service "b" not found',
            errors.WebhookMissing,
        ),
    ],
)
def test_what_kubernetes_says_only_in_text_gets_a_type(
    reason: str, message: str, kind: type
) -> None:
    assert type(error_from_status({"reason": reason, "message": message})) is kind
