"""Namespace deletion: removes all objects of a terminating namespace, and then finalizes it."""
