"""The variables of a container that come from other objects."""

from __future__ import annotations

import itertools
import json
from contextlib import closing

import pytest
from tests.support.network.http_server import responding, send

from decube.agent.references import PodReferencedObjectReader
from decube.agent.runtime.environment import container_env_vars, service_env_vars
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kube.docker.pods import RESTARTS_IN_PLACE
from decube.kube.kinds import SERVICES


async def test_all_keys_come_from_one_version_of_an_object() -> None:
    """Each key was a request, so a user and its password could be of different versions."""
    keys = ("user", "password")
    versions = ({"data": dict.fromkeys(keys, str(number))} for number in itertools.count())
    env = [
        {"name": key, "valueFrom": {"configMapKeyRef": {"name": "a", "key": key}}} for key in keys
    ]
    pod = {"metadata": {"namespace": "shop"}}
    with (
        responding(lambda request: send(request, json.dumps(next(versions)).encode())) as address,
        closing(KubernetesClient(ClientConfig(RestClient(address, 30).destination, "", ""))) as api,
    ):
        services = SharedInformer(Informer(api, SERVICES))
        references = PodReferencedObjectReader(api, services, {}, SystemClock())
        for version in "01":
            variables = await container_env_vars(pod, {"env": env}, references, {}, pytest.fail)
            assert variables == dict.fromkeys(keys, version)


def test_only_a_container_of_a_compose_file_lacks_the_variables_of_the_api() -> None:
    spec = {"enableServiceLinks": False, "automountServiceAccountToken": False}
    for marks, count in (({}, 8), ({RESTARTS_IN_PLACE: "true"}, 0)):
        pod = {"metadata": {"annotations": marks}, "spec": spec}
        assert len(service_env_vars(pod, None, "10.96.0.1")) == count
