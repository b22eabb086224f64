"""Notices the peers whose kernels stop responding, and ends the connections that lead to them."""
