"""Long operations: work that outlasts its request, such as a backup or a drain.

A feature stores a subclass of `types.Operation` with `records`, and gives its steps to the leader's
`runner`. `service` lists, awaits and cancels the operations of all parts. See design note 0103.
"""
