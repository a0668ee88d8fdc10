"""MariaDB: mariadb-backup streamed into restic, and optionally the binary log in an rclone crypt remote."""
from ..config import Config, Json, Location
from ..driver import Driver, Inventory, Result, Run
from ..restic import Restic
from . import backup, catalog, restore
from .archiver import Archiver


class Mariadb(Driver):
    def __init__(self, config: Config) -> None:
        super().__init__(config)
        self.archiver = Archiver()

    def tick(self, assignment: Json) -> Json | None:
        return self.archiver.tick(self.config, assignment.get("lineage"))

    def backup(self, run: Run) -> Result:
        return backup.take(self.config, self.destination(run), run)

    def stage(self, run: Run) -> Result:
        return restore.stage(self.config, self.origin(run), run)

    def clone(self, run: Run) -> Result:
        return self.stage(run)

    def upgrade(self, run: Run) -> Result:
        return restore.upgrade(self.config, run)

    @staticmethod
    def inventory(location: Location) -> Inventory:
        bases = catalog.bases(Restic(location))
        logs = catalog.LogStore(location).logs() if any(base.run for base in bases) else []
        return Inventory([base.info for base in bases], catalog.windows(bases, logs))


DRIVER = Mariadb
