"""Errors of the Kubernetes API get hints that fit their cause."""

from decube.client.kubernetes.errors import error_from_status
from decube.kit.errors import DecubeError, Unavailable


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
