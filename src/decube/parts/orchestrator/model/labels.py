"""Labels by which the control plane and the programs on nodes find objects."""

from typing import Final

SERVICE_NAME: Final = "kubernetes.io/service-name"
"""The Service of an EndpointSlice."""
