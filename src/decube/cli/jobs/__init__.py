"""`decube jobs`: the commands that publish, run and schedule jobs."""
