"""Moves the inputs, outputs and result files of attempts between the server and their jobs."""
