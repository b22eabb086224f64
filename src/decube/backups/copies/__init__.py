"""Copies of a server's backups and snapshots on another machine, while there is no location.

`protocol` has the requests to a node's agent, and `holder` sends them. `repositories` copies the
backups of one namespace, `copier` chooses the machines, and `records` has the result.
"""
