"""Node-local cluster DNS and the proxy for `kubernetes.default`, which survive agent restarts.

    agent       serves them, and has a dormant standby that shares its listening sockets
    standby     wakes when the agent ends for any reason, and serves them from the saved zone
    next agent  takes the sockets over, and dismisses the standby

The sockets are never closed, so a query or connection waits for the next process instead of being
refused. Only `manager.py` may import the agent's libraries: the standby must start quickly.
"""
