"""The core's arrays with one element per node: masks for filters, values for scores."""

from decube._native import NodeMask, NodeValues

__all__ = ["NodeMask", "NodeValues"]
