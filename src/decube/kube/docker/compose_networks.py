"""The annotations with which Services and pods get the names and addresses of Docker's networks.

`decube deploy` writes them, and agents act on them. An agent that does not know them serves the
application's ordinary Services instead (design note 0113).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from decube.kube.metadata import annotations_of
from decube.kube.networks import is_exposed_service

if TYPE_CHECKING:
    from decube.kube.api import Service
    from decube.kube.metadata import AnyObject

APPLICATION_LABEL: Final = "decube.io/application"
"""On all objects that `decube deploy` has generated."""
NAMES: Final = "decube.io/names"
"""On a Service: the names that resolve to it in its namespace, with commas between them.

Its cluster IP forwards all ports. On a pod: its own names, for `/etc/hosts`. Such a pod also has
Docker's DNS address.
"""
SHARED_NAMES: Final = "decube.io/shared-names"
"""On a Service: its names in networks that span namespaces, each as `NAME.NETWORK`."""
SHARED_NETWORK_PREFIX: Final = "network.decube.io/"
"""Followed by the name of such a network: the label of its pods, which also search its names."""
INTERNAL: Final = "decube.io/internal"
"""On a Service: its pods resolve only the cluster's names, so that no data leaves in a query."""
HOST_GATEWAY: Final = "decube.io/host-gateway"
"""On a pod: the names for the address of its node."""
SHARED_DOMAIN: Final = "net"
"""Has the names of shared networks, beside `svc` in the cluster's domain."""
_NAMES_MAX: Final = 500


def has_names(obj: AnyObject) -> bool:
    """Return whether a Service or a pod stands for a service of a Compose file."""
    return NAMES in annotations_of(obj)


def forwards_all_ports(service: Service) -> bool:
    """Return whether a Service's cluster IP, if it has one, leads to all ports of its pods."""
    return has_names(service) and not is_exposed_service(service["spec"])


def forwarded_names(service: Service) -> list[str]:
    """Return the names that lead to all ports of a Service, instead of to their own Services."""
    return names_in(service, NAMES) if forwards_all_ports(service) else []


def names_in(obj: AnyObject, annotation: str) -> list[str]:
    """Return the names in one of these annotations."""
    return annotations_of(obj).get(annotation, "").replace(",", " ").split()[:_NAMES_MAX]
