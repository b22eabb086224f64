"""The history of usage, and the last logs of deleted pods: in files of each server."""
