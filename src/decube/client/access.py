"""The routes of access control, for commands."""

from typing import Final

ACCESS: Final = "/api/v1/access"
TOKENS: Final = f"{ACCESS}/tokens"
SIGNED_TOKENS: Final = f"{ACCESS}/signed-tokens"
USER: Final = f"{ACCESS}/user"
KUBERNETES: Final = "/api/v1/kubernetes"
