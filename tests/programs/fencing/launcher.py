"""Runs Patroni with hooks. While /hooks/hold-POINT exists, Patroni stops before that call and creates /hooks/at-POINT."""
import functools
import importlib
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

HOOKS = Path("/hooks")


def hook(owner: type, method: str, point: str) -> None:
    original: Callable[..., Any] = getattr(owner, method)

    @functools.wraps(original)
    def held(*arguments: Any, **keywords: Any) -> Any:
        hold, reached = HOOKS / f"hold-{point}", HOOKS / f"at-{point}"
        if hold.exists():
            reached.touch()
            while hold.exists():
                time.sleep(0.02)
            reached.unlink()
        return original(*arguments, **keywords)

    setattr(owner, method, held)


# Patroni starts PostgreSQL through `multiprocessing`, which imports this file again.
if __name__ == "__main__":
    import patroni.postgresql  # patroni.ha alone is a circular import
    from patroni.__main__ import main
    from patroni.dcs import AbstractDCS
    from patroni.ha import Ha

    hook(AbstractDCS, "write_sync_state", "sync")
    hook(Ha, "acquire_lock", "lock")
    hook(patroni.postgresql.Postgresql, "get_replica_timeline", "timeline")
    if Path("/muster/muster_postgres").exists():
        importlib.import_module("muster_postgres.launcher.main").extend()
    hook(patroni.ha.Ha, "run_cycle", "cycle")
    main()
