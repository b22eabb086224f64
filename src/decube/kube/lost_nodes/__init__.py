"""Nodes that their peers have confirmed lost, and the pods that are then replaced at once."""
