"""What works in a set of objects: hosts, connections, data, permissions and new pods.

Each module answers one such question without I/O. `decube why` asks about one object, through the
checks of `mistakes/`. A plan compares an `AbilitySurvey` from before its changes with one after.
"""
