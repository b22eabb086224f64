"""The steps by which `tools/manual.py` turns the pages into a site."""
