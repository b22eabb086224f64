"""The version of Kubernetes whose API this is."""

from __future__ import annotations

from typing import Final

KUBERNETES: Final = "v1.37.3"
SERVED: Final = f"{KUBERNETES}+decube"
"""What the server and its agents say."""
