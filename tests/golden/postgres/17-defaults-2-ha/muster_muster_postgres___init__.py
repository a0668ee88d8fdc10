"""The programs of a PostgreSQL member. They are rendered files, so they work with any of its images."""
