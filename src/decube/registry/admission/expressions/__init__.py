"""Compiles and evaluates the CEL of admission policies and of webhooks' `matchConditions`.

Import this package lazily, so that the CEL library is loaded only when it is needed.
"""
