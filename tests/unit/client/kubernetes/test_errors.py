"""Errors of the Kubernetes API get hints that fit their cause."""

from decube.client.kubernetes.errors import error_from_status
from decube.kit.errors import Unavailable


def test_the_hint_for_an_absent_agent_points_to_its_node() -> None:
    message = 'the agent of node "m2" is not connected to this server'
    error = error_from_status({"reason": "ServiceUnavailable", "message": message})
    assert isinstance(error, Unavailable)
    assert "decube nodes list" in str(error.details["hint"])


def test_a_server_that_responds_is_not_said_to_be_down() -> None:
    """Without quorum, the default hint advised starting another server."""
    error = error_from_status({"reason": "Timeout", "message": "the store did not respond"})
    assert "decube doctor" in str(error.details["hint"])


def test_a_simulated_node_is_not_worth_another_try() -> None:
    """The hint was to try again and to run `decube doctor`."""
    message = "log is not available: pod a is on the simulated node n1, which runs no containers"
    error = error_from_status({"reason": "ServiceUnavailable", "message": message})
    assert isinstance(error, Unavailable)
    assert "real node" in str(error.details["hint"])
