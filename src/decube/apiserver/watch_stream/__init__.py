"""Serves all watches of an agent in one stream, from views that the agents share."""
