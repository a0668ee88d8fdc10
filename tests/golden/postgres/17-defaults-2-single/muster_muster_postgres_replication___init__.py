"""Creates replicas, and maintains the WAL limit and the logical slots."""
