"""What the API server asks an agent for on behalf of a client."""

from __future__ import annotations

from typing import TYPE_CHECKING, NoReturn
from urllib.parse import parse_qs

from tests.support.orchestrator.api_servers import OwnApi, Request
from tests.support.store.backends import embedded

from decube.apiserver.streaming.agent_connections import AgentConnectionBroker
from decube.kube.errors import StatusError

if TYPE_CHECKING:
    import pytest

PODS = "/api/v1/namespaces/default/pods"


async def test_the_agent_gets_the_options_that_admission_has_seen(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """For admission a blank `tty` was true, and for the agent false."""

    async def echo_query(_broker: object, _node: str, task: dict[str, str]) -> NoReturn:
        raise StatusError("ServiceUnavailable", task["query"])

    monkeypatch.setattr(AgentConnectionBroker, "request_dial_back_connection", echo_query)
    spec = {"nodeName": "one", "containers": [{"name": "a", "image": "a"}]}
    query = "tty=&stdin=f&stdout=False&stdout=1&command=a%26b&command=&command=c"
    async with embedded() as store:
        api = OwnApi(store)
        await api.start()
        await api.send(Request("POST", PODS, {"metadata": {"name": "a"}, "spec": spec}))
        response = await api.send(Request("POST", f"{PODS}/a/exec?{query}"))
    assert parse_qs(response.item["message"], keep_blank_values=True) == {
        "tty": ["true"],
        "stdin": ["true"],
        "stdout": ["false"],
        "command": ["a&b", "", "c"],
    }
