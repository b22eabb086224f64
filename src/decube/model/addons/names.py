"""The names of the add-ons, and the marks on their objects."""

from __future__ import annotations

from typing import Final, Literal

AddonName = Literal["ingress", "gateway", "cert-manager", "charts", "postgres"]
ADDON_LABEL: Final = "decube.io/addon"
VERSION_ANNOTATION: Final = "decube.io/addon-version"
"""On its ClusterRoleBindings: the version of DeCube that last installed or upgraded an add-on."""
IMAGE_ANNOTATION: Final = "decube.io/addon-image"
"""On its workload: the image that the operator chose instead of the pinned one."""
