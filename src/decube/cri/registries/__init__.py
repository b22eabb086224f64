"""Mirrors, credentials and CAs of image registries, from one file on each machine."""
