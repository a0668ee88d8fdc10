"""Scripts that are sent with each task. They import nothing of this package, which a member may lack."""
