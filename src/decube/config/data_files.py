"""The files of a server's data directory that both its settings and the daemon know."""

from typing import Final

SERVER_LOCK_FILE: Final = "decube.lock"
DEFAULTS_FILE: Final = "earlier-defaults.json"
