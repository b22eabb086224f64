"""The agent reads the objects that pods reference."""

from __future__ import annotations

from contextlib import closing

import pytest
from tests.support.network.http_server import responding, send

from decube.agent.references import PodConfigError, PodReferencedObjectReader
from decube.client.kubernetes.client import KubernetesClient
from decube.client.kubernetes.informer import Informer, SharedInformer
from decube.client.kubernetes.kubeconfig import ClientConfig
from decube.client.rest import RestClient
from decube.kit.clock import SystemClock
from decube.kube.kinds import SERVICES


async def test_a_binary_secret_for_a_csi_driver_is_an_error_of_the_pod() -> None:
    """It raised `UnicodeDecodeError`, so no event told why the volume was not mounted."""
    secret = b'{"data": {"user": "YQ==", "key": "/w=="}}'
    with responding(lambda request: send(request, secret, 200)) as address:
        destination = RestClient(f"http://{address}", 30).destination
        with closing(KubernetesClient(ClientConfig(destination, "", ""))) as api:
            services = SharedInformer(Informer(api, SERVICES))
            references = PodReferencedObjectReader(api, services, {}, SystemClock())
            with pytest.raises(PodConfigError, match='key "key" of the secret shop/disk'):
                await references.get_decoded_secret_data(("shop", "disk"))
