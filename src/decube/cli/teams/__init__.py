"""`decube teams`: namespaces for teams."""
