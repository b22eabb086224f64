"""The handlers of verbs, subresources and non-resource URLs, which the router calls."""
