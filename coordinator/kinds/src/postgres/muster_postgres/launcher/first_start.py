"""Recovers from a crash during `initdb`, a clone, or the rest of Patroni's bootstrap. Patroni would wait for an operator."""
# mypy: disable-error-code="import-not-found, misc"
import logging
import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import Any

import patroni.postgresql

# Files beside the data directory. The first exists while that is filled, until all of it is synced.
INCOMPLETE = "incomplete"
# This member has competed for the `initialize` key, which stays empty until the bootstrap has ended.
FOUNDER = "founder"


def marker(server: Any, name: str) -> Path:
    return Path(f"{server.data_dir}.{name}")


def set_marker(path: Path, exists: bool) -> None:
    if exists:
        path.touch()
    else:
        path.unlink()
    directory = os.open(path.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


class Bootstrap(patroni.postgresql.Bootstrap):
    def __init__(self, server: Any) -> None:
        super().__init__(server)
        data = Path(server.data_dir)
        # Safety: neither program creates `postmaster.opts`, so no server has run on the files that are deleted.
        if marker(server, INCOMPLETE).exists() and data.exists() and not (data / "postmaster.opts").exists():
            logging.getLogger("muster").warning("removing an incomplete data directory")
            shutil.rmtree(data)

    def fill(self, program: Callable[..., bool], *arguments: Any) -> bool:
        set_marker(marker(self._postgresql, INCOMPLETE), True)
        is_complete = program(*arguments)
        set_marker(marker(self._postgresql, INCOMPLETE), not is_complete)
        return is_complete

    def _initdb(self, config: Any) -> bool:
        return self.fill(super()._initdb, config)

    def clone(self, clone_member: Any, clone_from_leader: bool = False) -> bool:
        return self.fill(super().clone, clone_member, clone_from_leader)


def resuming(base: Any) -> Any:
    """Extends Patroni's class `Ha`."""

    class Ha(base):
        def __init__(self, daemon: Any) -> None:
            super().__init__(daemon)
            self.is_founder = self.may_resume = marker(self.state_handler, FOUNDER).exists()

        def bootstrap(self) -> Any:
            if self.cluster.initialize is None:
                set_marker(marker(self.state_handler, FOUNDER), True)
                self.is_founder = True
            return super().bootstrap()

        def load_cluster_from_dcs(self) -> None:
            super().load_cluster_from_dcs()
            if self.may_resume and self.cluster.initialize == "" and self.cluster.is_unlocked():
                if self.state_handler.data_directory_empty():
                    self.dcs.cancel_initialization()
                    return
                self.state_handler.bootstrapping = True
                self._async_executor.try_run_async("bootstrap", self.state_handler.start)
            self.may_resume = False
            if self.is_founder and self.cluster.initialize:
                self.is_founder = False
                set_marker(marker(self.state_handler, FOUNDER), False)

    return Ha
