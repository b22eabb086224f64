"""The Kubernetes version whose API DeCube implements."""

from __future__ import annotations

from typing import Final

KUBERNETES_VERSION: Final = "v1.37.3"
GIT_VERSION: Final = f"{KUBERNETES_VERSION}+decube"
"""The version that the server reports at `/version`, and agents as `kubeletVersion`."""
