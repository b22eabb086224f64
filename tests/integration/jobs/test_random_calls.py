"""Calls about jobs with random fields: none of them is an error of the server."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import grpc
import pytest
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.descriptor_pool import Default
from google.protobuf.message_factory import GetMessageClass
from hypothesis import HealthCheck, given, settings
from hypothesis import strategies as st
from tests.support.effort import tries
from tests.support.node import NodeProcess
from tests.support.pb.octavius.octavius_pb2_grpc import RegistrationServiceStub
from tools.permission_tables import calls

from decube.client.local_token import with_local_token
from decube.client.rest import RestClient
from decube.pb.octavius import octavius_pb2 as octavius

if TYPE_CHECKING:
    from collections.abc import Iterator

    from google.protobuf.descriptor import Descriptor

EXAMPLES = tries(quick=15, slow=800)
SECONDS_MAX = 5.0
JOB = {"name": "hello", "image_name": "a", "env_vars": {"args": [{"name": "a"}]}}
FAILURES = {grpc.StatusCode.UNKNOWN, grpc.StatusCode.INTERNAL}
DEPTH_MAX = 3

NUMBERS = [-1, 0, 1, 2, 7, 2**31 - 1]
LARGE_NUMBERS = [*NUMBERS, -(2**63), 2**53, 2**63 - 1]


class Server:
    """A server with a job, a run, a schedule and an executor, whose names calls can have."""

    def __init__(self, node: NodeProcess) -> None:
        rest = with_local_token(RestClient(node.rest_address, 30))
        rest.call("POST", "/api/v1/jobs", body=JOB)
        run = rest.call("POST", "/api/v1/runs", body={"job": "hello"})["run"]["id"]
        schedule = {"name": "nightly", "job": "hello", "cron": "@daily"}
        rest.call("POST", "/api/v1/schedules", body=schedule)
        self.metadata = (("authorization", f"Bearer {rest.token}"),)
        self.channel = grpc.insecure_channel(node.grpc_address)
        info = octavius.ExecutorInfo(info=rest.token)
        request = octavius.RegisterRequest(ID="e1", executor_info=info)
        RegistrationServiceStub(self.channel).Register(request)
        names = ["", "hello", "nightly", "e1", "a", "@daily", "FINISHED", "POD_FAILED"]
        self.texts = st.sampled_from([*names, run, f"{run}-2"]) | st.text(max_size=5)

    def messages(self, kind: Descriptor, depth: int = 0) -> st.SearchStrategy[dict[str, Any]]:
        """Generate the fields of a message."""
        fields = {field.name: self.value_of(field, depth) for field in kind.fields}
        return st.fixed_dictionaries({}, optional=fields)

    def value_of(self, field: FieldDescriptor, depth: int) -> st.SearchStrategy[Any]:
        if field.message_type is not None and field.message_type.GetOptions().map_entry:
            return st.dictionaries(self.texts, self.texts, max_size=2)
        if field.message_type is not None:
            element = (
                self.messages(field.message_type, depth + 1) if depth < DEPTH_MAX else st.just({})
            )
        else:
            element = {
                FieldDescriptor.TYPE_STRING: self.texts,
                FieldDescriptor.TYPE_BYTES: st.binary(max_size=5),
                FieldDescriptor.TYPE_BOOL: st.booleans(),
                FieldDescriptor.TYPE_INT32: st.sampled_from(NUMBERS),
                FieldDescriptor.TYPE_INT64: st.sampled_from(LARGE_NUMBERS),
            }[field.type]
        return st.lists(element, max_size=2) if field.is_repeated else element


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Server]:
    with NodeProcess(tmp_path_factory.mktemp("server")) as node:
        node.ensure_started()
        made = Server(node)
        with made.channel:
            yield made
        node.require_alive()


@pytest.mark.effort
@pytest.mark.parametrize("path", sorted(path for path in calls() if "/" in path))
def test_no_call_is_an_error_of_the_server(server: Server, path: str) -> None:
    service, _, name = path.rpartition("/")
    method = Default().FindServiceByName(service).methods_by_name[name]
    kind = GetMessageClass(method.input_type)
    send = server.channel.unary_stream if method.server_streaming else server.channel.unary_unary
    call = send(f"/{path}")

    @settings(
        max_examples=EXAMPLES,
        deadline=None,
        database=None,
        suppress_health_check=list(HealthCheck),
    )
    @given(server.messages(method.input_type))
    def gets_a_response(fields: dict[str, Any]) -> None:
        # These would wait.
        fields.pop("follow", None)
        fields.pop("wait_seconds", None)
        content = kind(**fields).SerializeToString()
        start = call if method.server_streaming else call.future
        response = start(content, metadata=server.metadata, timeout=SECONDS_MAX)
        assert response.code() not in FAILURES, (fields, response.details())

    gets_a_response()
