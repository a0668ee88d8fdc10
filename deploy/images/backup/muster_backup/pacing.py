"""Limits the cores of an order's process. Its tools inherit the limit, and start only as many workers."""
import os

_ALL = sorted(os.sched_getaffinity(0))


def use_half_of_the_cores() -> None:
    """Every backup of a host selects the same ones, so concurrent backups share them."""
    os.sched_setaffinity(0, _ALL[(len(_ALL) + 1) // 2:] or _ALL)


def use_all_cores() -> None:
    os.sched_setaffinity(0, _ALL)
