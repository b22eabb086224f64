"""`logs` and `exec` name the node whose container runtime is down."""

lazy from pathlib import Path

import pytest

from decube.agent.streams.server import translate_cri_connection_error
from decube.cri.client import ContainerRuntime
from decube.kit.errors import Unavailable


async def test_only_an_unreachable_runtime_is_explained(tmp_path: Path) -> None:
    runtime = ContainerRuntime(tmp_path / "absent.sock")
    with pytest.raises(Unavailable) as failed:
        await runtime.version()
    await runtime.close()
    assert 'runtime of node "m2"' in translate_cri_connection_error(failed.value, "m2").message
    other = Unavailable("the pod refuses the connection")
    assert translate_cri_connection_error(other, "m2") is other
