"""The command line. A command imports the server only if it needs its files or code."""
