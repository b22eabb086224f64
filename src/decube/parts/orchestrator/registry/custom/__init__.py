"""Kinds that users define with CustomResourceDefinitions."""
