"""The steps of `muster import postgres`. The CLI sends this package to the target's primary, and runs it there."""
