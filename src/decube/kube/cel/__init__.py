"""Kubernetes' Common Expression Language (CEL), with the types, costs and errors of cel-go.

`language` compiles and runs expressions, `libraries` has the functions of CEL and its extensions,
and `kubernetes` adds Kubernetes' functions and the types of schemas. Import this package lazily: a
server without rules and policies does not need it.
"""
