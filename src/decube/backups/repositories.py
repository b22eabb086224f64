"""Names the two restic repositories of a namespace, and derives their passwords.

Nodes get the password of `volumes`. `objects` has the Secrets and says which snapshots form a
backup, so only servers open it.
"""

from __future__ import annotations

import hmac
from typing import Final, Literal

FOLDER: Final = "backups"
VOLUME_DIRECTORY: Final = "volume"
"""The only entry at the top of a volume's snapshot."""
MANIFEST_FILE: Final = "backup.json"
Content = Literal["volumes", "objects"]


def repository_folder(namespace: str, content: Content) -> str:
    """Return the path of a repository in its location."""
    return f"{FOLDER}/{namespace}/{content}"


def repository_password(secret: str, folder: str) -> str:
    """Return the password that a secret gives a repository. The manual shows it with openssl."""
    return hmac.new(secret.encode(), folder.encode(), "sha256").hexdigest()
