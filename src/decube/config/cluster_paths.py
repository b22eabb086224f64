"""Where an etcd member's manager keeps its files. Commands import this, so it imports nothing."""

from typing import Final

CLUSTER_DIRECTORY: Final = "cluster"
"""In a server's data directory: etcd's data and the manager's files."""
MANAGER_DIRECTORY: Final = "manager"
"""The manager's own files, in the data directory of `decube cluster run`."""
SERVER_MANAGER_DIRECTORY: Final = f"{CLUSTER_DIRECTORY}/{MANAGER_DIRECTORY}"
"""The same in a server's data directory."""
MANAGER_SOCKET: Final = "manager.sock"
"""The socket for `decube cluster` commands, in the manager's directory."""
