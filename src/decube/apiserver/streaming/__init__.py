"""Streams between clients and pods, over connections that the agents open."""
