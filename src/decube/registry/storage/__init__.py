"""How objects are kept in the key-value store: encoding, transactions, lists and encryption."""
