"""The backup method `postgres`."""

from pathlib import Path

from ..config import Config, Json, Location
from ..driver import Driver, Inventory, Result, Run
from . import backup, clone, rehearsal, stage, upgrade
from .archiver import Archiver
from .catalog import Catalog
from .pgbackrest import PgBackRest


class Postgres(Driver):
    def __init__(self, config: Config) -> None:
        super().__init__(config)
        self.archiver: Archiver | None = None

    @property
    def volume(self) -> Path:
        return Path(self.config.volumes["data"])

    def tick(self, assignment: Json) -> Json | None:
        if not assignment.get("lineage"):
            self.archiver = None
            return None
        location = self.config.location(self.config.service, assignment["lineage"])
        # Muster asks for tails only if every container that reads the repository knows them.
        uses_tails = bool(self.config.engine.get("tails"))
        if self.archiver is None or (self.archiver.location, self.archiver.uses_tails) != (location, uses_tails):
            self.archiver = Archiver(self.volume, location, uses_tails)
        return self.archiver.tick(assignment.get("flush"))

    def backup(self, run: Run) -> Result:
        return backup.take(run, self.volume, PgBackRest(self.destination(run)))

    def stage(self, run: Run) -> Result:
        staged = stage.restore(self.config, run, PgBackRest(self.origin(run)))
        return upgrade.rehearse(self.config, run, staged) if run.work.get("upgrade_to") else staged

    def clone(self, run: Run) -> Result:
        return clone.prepare(self.config, run, self.stage(run))

    def serve(self, run: Run) -> Result:
        rehearsal.serve(self.config, run, self.stage(run))

    def upgrade(self, run: Run) -> Result:
        return upgrade.upgrade(self.config, run)

    @staticmethod
    def inventory(location: Location) -> Inventory:
        catalog = Catalog(PgBackRest(location))
        return Inventory([one.info for one in catalog.backups], catalog.windows())
