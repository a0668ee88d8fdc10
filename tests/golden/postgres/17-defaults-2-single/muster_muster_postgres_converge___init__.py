"""Creates the users, databases, extensions and dynamic settings of the spec."""
