"""The pod lifecycle on a node: admission, pod workers, sync and static pods."""
