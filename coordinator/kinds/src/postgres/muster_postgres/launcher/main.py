"""Runs Patroni in this process, with subclasses of several of its classes: launcher.py PROGRAM CONFIG.

The subclasses depend on Patroni's internals, so any other release line runs unmodified.
"""
# mypy: disable-error-code="import-not-found, misc"
import contextlib
import json
import logging
import runpy
import sys
import threading
import time
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import patroni.postgresql  # isort: split

import patroni.api
import patroni.dcs
import patroni.exceptions
import patroni.ha
import patroni.psycopg
import patroni.version

from . import backlog

RELEASE_LINE = "4.1."
# No member can have this name.
NO_STANDBY = "muster_no_standby"
MONITOR_REPORT = Path("/tmp/replication.json")
POLL_SECONDS = 0.02
EXIT_SECONDS = 0.5
SHARE_SECONDS = 0.45
OUTAGE_WAIT_SECONDS = 300
STREAMED_TIMELINE = "SELECT max(received_tli) FROM pg_catalog.pg_stat_wal_receiver WHERE status = 'streaming'"


class ConfigHandler(patroni.postgresql.ConfigHandler):
    """In strict mode without a standby, Patroni waits for `*`, which a logical consumer or a backup also matches."""

    def set_synchronous_standby_names(self, value: str | None) -> Any:
        return super().set_synchronous_standby_names(NO_STANDBY if value in ("*", "ANY 1 (*)") else value)

    def get_server_parameters(self, config: dict[str, Any]) -> Any:
        parameters = super().get_server_parameters(config)
        if parameters.get("synchronous_standby_names") == "*":
            parameters["synchronous_standby_names"] = NO_STANDBY
        return parameters

    def reload_config(self, config: dict[str, Any], sighup: bool = False) -> None:
        """Patroni sleeps for a second while the server reloads, which delays a failover. Replacing a lost proxy causes a reload."""
        began = time.time()

        def await_reload(seconds: float) -> None:
            deadline = time.monotonic() + seconds
            while time.monotonic() < deadline:
                time.sleep(POLL_SECONDS)
                with contextlib.suppress(patroni.exceptions.PatroniException, patroni.psycopg.Error):
                    if self._postgresql.query("SELECT pg_conf_load_time() > to_timestamp(%s)", began, retry=False)[0][0]:
                        return

        patroni.postgresql.config.time = SimpleNamespace(sleep=await_reload)
        super().reload_config(config, sighup)


class Postgresql(patroni.postgresql.Postgresql):
    streamed_timeline: int | None = None

    def replica_cached_timeline(self, primary_timeline: int | None) -> Any:
        """The REST API reports the timeline that a replica streams, as `/cluster` does. Elections run in the main thread.

        Patroni's lookup opens a replication connection. On an overloaded host it times out, and every health check repeats it.
        """
        if threading.current_thread() is not threading.main_thread():
            timeline = self.streamed_timeline
            if not primary_timeline or timeline != primary_timeline:
                timeline = self.streamed_timeline = self.query(STREAMED_TIMELINE, retry=False)[0][0]
            if timeline:
                return timeline
        return super().replica_cached_timeline(primary_timeline)

    def synchronous_standby_names(self) -> str:
        names: str = super().synchronous_standby_names()
        return "*" if names == NO_STANDBY else names

    def stop(self, *arguments: Any, on_shutdown: Callable[[int, int], None] | None = None, **options: Any) -> Any:
        """`on_shutdown` releases the leader key of a server that is slow to exit, but first sleeps for a second."""
        postmaster = self.is_running()

        def unless_it_exits(checkpoint: int, previous: int) -> None:
            deadline = time.monotonic() + EXIT_SECONDS
            while postmaster.is_running() and time.monotonic() < deadline:
                time.sleep(POLL_SECONDS)
            if on_shutdown and postmaster.is_running():
                on_shutdown(checkpoint, previous)

        return super().stop(*arguments, on_shutdown=on_shutdown and postmaster and unless_it_exits, **options)


class Ha(patroni.ha.Ha):
    streaming: frozenset[str] = frozenset()

    def __init__(self, daemon: Any) -> None:
        super().__init__(daemon)
        # Until it has streamed, a replica does not know whether its primary was lost or is still booting.
        self.awaits_primary_until = time.monotonic() + OUTAGE_WAIT_SECONDS if self.state_handler.role == "replica" else 0.0

    def process_healthy_cluster(self) -> Any:
        if time.monotonic() < self.awaits_primary_until and self.state_handler.replication_state() == "streaming":
            self.awaits_primary_until = 0.0
        return super().process_healthy_cluster()

    def is_healthiest_node(self) -> bool:
        """After a full outage, an asynchronous replica waits for the members that may have later commits."""
        if not super().is_healthiest_node():
            return False
        if self.sync_mode_is_active() or self.cluster.failover or time.monotonic() >= self.awaits_primary_until:
            return True
        known = (self.dcs.failsafe or {}).items()
        others = [patroni.dcs.RemoteMember(name, {"api_url": url}) for name, url in known if name != self.state_handler.name]
        absent = [status.member.name for status in self.fetch_nodes_statuses(others) if not status.reachable]
        if absent:
            logging.getLogger("muster").warning("not promoting yet: %s may have later commits", ", ".join(absent))
        return not absent

    def get_effective_tags(self) -> Any:
        """A replica with copies of all logical slots is preferred as the synchronous standby. The default priority is 1."""
        tags = super().get_effective_tags()
        with contextlib.suppress(OSError, ValueError):
            if "nosync" not in tags and set(json.loads(MONITOR_REPORT.read_text()).get("slots", {}).values()) == {"ready"}:
                tags["sync_priority"] = 2
        return tags

    def observe_replicas(self, senders: list[dict[str, Any]]) -> None:
        """Starts a cycle when a replica comes or goes. Until then, commits wait for a lost standby, or for none."""
        own = (row for row in senders if row.get("usename") == "muster_replication" and row.get("state") == "streaming")
        streaming = frozenset(row["application_name"] for row in own)
        if streaming != self.streaming:
            self.streaming = streaming
            self.wakeup()


class RestApiHandler(patroni.api.RestApiHandler):
    # The last status, and the time until which the proxies' checks share it.
    shared: tuple[dict[str, Any], float] = {}, 0.0

    def get_postgresql_status(self, retry: bool = False) -> Any:
        daemon, (status, expiry) = self.server.patroni, self.shared
        is_current = time.monotonic() < expiry and (status["state"], status["role"]) == (daemon.postgresql.state, daemon.postgresql.role)
        if not (is_current and self.path in ("/primary", "/replica")):
            status = super().get_postgresql_status(retry)
            RestApiHandler.shared = status, time.monotonic() + SHARE_SECONDS
            daemon.ha.observe_replicas(status.get("replication", []))
        return dict(status)

    def do_GET_vote(self) -> None:
        from .quorum import vote

        position = None
        with contextlib.suppress(patroni.exceptions.PatroniException, patroni.psycopg.Error):
            position = vote(self.server.patroni.ha, self.query, self.path.rpartition("/")[2])
        self._write_json_response(503 if position is None else 200, {"position": position})

    def do_OPTIONS(self) -> None:
        """Most of the proxies' checks ask a replica whether it is the primary, which needs no query."""
        daemon = self.server.patroni
        if self.path == "/primary" and daemon.dcs.cluster and not daemon.ha.is_leader():
            self._write_status_code_only(503)
        else:
            super().do_OPTIONS()


def extend() -> None:
    # Another release line may lack the classes that these extend.
    from . import first_start, quorum, rewind

    patroni.postgresql.STOP_POLLING_INTERVAL = POLL_SECONDS
    patroni.postgresql.ConfigHandler, patroni.postgresql.Postgresql = ConfigHandler, Postgresql
    # In a restarted container, one of Patroni's threads can have the PID in `postmaster.pid`, and nearly its start time.
    is_postmaster = patroni.postgresql.PostmasterProcess._is_postmaster_process
    patroni.postgresql.PostmasterProcess._is_postmaster_process = lambda process: is_postmaster(process) and process.name() == "postgres"
    patroni.postgresql.Bootstrap = first_start.Bootstrap
    patroni.ha.Ha, patroni.ha.Rewind = first_start.resuming(quorum.with_quorum(Ha)), rewind.Rewind
    patroni.postgresql.SyncHandler, patroni.postgresql.sync.global_config = quorum.SyncHandler, quorum.Config()
    # The inherited handler refers to its own name, which therefore cannot be replaced.
    patroni.api.RestApiServer.finish_request = lambda server, request, client: backlog.serve(request, lambda: RestApiHandler(request, client, server))


def main() -> None:
    if patroni.version.__version__.startswith(RELEASE_LINE):
        extend()
    else:
        print(f"WARNING: Muster supports Patroni {RELEASE_LINE}x; a failover with this version can lose logical slots", file=sys.stderr)
    del sys.argv[0]
    runpy.run_path(sys.argv[0], run_name="__main__")
