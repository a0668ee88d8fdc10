"""Writes to the container's log."""


def log(message: str) -> None:
    print(f"muster: {message}", flush=True)
