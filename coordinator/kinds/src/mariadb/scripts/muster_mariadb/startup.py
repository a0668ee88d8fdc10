"""Prepares the volume and selects the server's arguments. Only `--form` on an unused volume, or a valid mark, bootstraps a cluster."""
import re
import sys
import time
from typing import NoReturn

from . import admission, config, peers, pressure, server
from .log import log
from .protocol import NIL_UUID, NO_POSITION, Position
from .state import State
from .volume import Volume, age, read, remove, size_of, write

BOOTSTRAP = "--wsrep-new-cluster"
# Longer than Galera's inactive timeout in every preset.
EVICTION_TIMEOUT = 40.0
CATCH_UP_TIMEOUT = 3.0


class Startup:
    def __init__(self, state: State, volume: Volume) -> None:
        self.state, self.volume = state, volume

    def report_exit(self, members: int) -> None:
        """Writes stall until the previous server is evicted. It has certainly exited, because a volume has only one supervisor."""
        node = self.volume.last_node_uuid()
        if node and admission.may_report_exit(members, peers.statuses()) and (peer := peers.request_eviction(node)):
            log(f"{peer} has evicted the previous server of this member")

    def arguments(self, form: bool) -> list[str]:
        self.volume.clear_temporary()
        if not self.volume.has_data() and (form or not self.state.cluster):
            log("initializing the data directory")
            server.initialize(self.volume)
            return [BOOTSTRAP] if self.state.cluster else []
        return self.cluster_arguments(form) if self.state.cluster else []

    def cluster_arguments(self, form: bool) -> list[str]:
        self.volume.data.mkdir(exist_ok=True)
        self.state.recovering = True
        recovered = server.recover(self.volume)
        self.state.recovering = False
        position = recovered or NO_POSITION
        has_position = position.uuid != NIL_UUID
        self.check_history(position)
        if form and recovered and not has_position and not self.state.history and not peers.statuses():
            # The first start initialized the volume, but ended before it served a client.
            return [BOOTSTRAP]
        self.await_eviction()
        start = [f"--wsrep-start-position={position}"] if has_position else []
        if has_position and self.volume.mark.exists() and self.consume_mark(position):
            log(f"bootstrapping the cluster from {position}")
            return [*start, BOOTSTRAP]
        self.check_position(position)
        if not has_position or admission.needs_full_transfer(position, peers.statuses()):
            self.prepare_transfer()
        self.prepare_view(position)
        log(f"joining the cluster from {recovered or 'an empty volume'}")
        return [*start, f"--wsrep-sst-donor={admission.donors(peers.statuses())}"]

    def check_history(self, position: Position) -> None:
        transfer_started = self.volume.attempts.exists() or self.volume.incoming.exists()
        objection = admission.history_objection(position.uuid, self.state.history, transfer_started, peers.statuses())
        if objection and self.volume.has_data():
            self.refuse(objection)

    def await_eviction(self) -> None:
        """Rejoining while the previous server is still in the view would stall the cluster again."""
        deadline = time.monotonic() + EVICTION_TIMEOUT
        self.state.why = "waits until the others have noticed that it was gone"
        while time.monotonic() < deadline and not self.state.stop.is_set():
            running = admission.in_primary(peers.statuses())
            if not running:
                return  # The members need their saved views to restore the cluster.
            if not any(self.state.name in peer.get("members", []) or peer.get("bans") for peer in running):
                break
            time.sleep(0.3)
        self.discard_view("the other members have a newer one")

    def consume_mark(self, position: Position) -> bool:
        """Removes the mark, and returns whether it allows a bootstrap."""
        # Published before the peers are queried, so that at most one of two marked members bootstraps.
        self.state.bootstrapping = True
        others = peers.statuses()
        objection = admission.mark_objection(read(self.volume.mark), age(self.volume.mark), position, others)
        remove(self.volume.mark)
        if objection:
            log(f"ignoring the bootstrap mark: {objection}")
            self.state.bootstrapping = False
            return False
        self.volume.allow_bootstrap(position.uuid)
        return True

    def check_position(self, position: Position) -> None:
        deadline = time.monotonic() + CATCH_UP_TIMEOUT
        while not self.state.stop.is_set() and (objection := admission.position_objection(position, peers.statuses())):
            if time.monotonic() > deadline:
                self.refuse(objection)
            self.state.why = "its data is ahead of the others: waits until they have applied what they received"
            time.sleep(0.5)

    def prepare_transfer(self) -> None:
        """Waits until a full state transfer is allowed, and counts the attempt if there is a donor."""
        needed = 0
        while True:
            count, others = read(self.volume.attempts), peers.statuses()
            attempts, needed = int(count) if count.isdigit() else 0, admission.data_size(needed, others)
            objection = admission.transfer_objection(attempts, needed, self.volume.free() + size_of(self.volume.data))
            if not objection:
                break
            self.explain(objection)
            if self.state.stop.wait(5):
                sys.exit(1)
        if admission.in_primary(others):
            write(self.volume.attempts, str(attempts + 1))

    def prepare_view(self, position: Position) -> None:
        view, _ = self.volume.last_view()
        if not view:
            return
        complete, _, with_data = read(self.volume.complete_view).partition("\n")
        if objection := admission.view_objection(view, complete, self.volume.saved_state().get("uuid", NIL_UUID), position):
            self.discard_view(objection)
        elif int(with_data) > 1:
            # The only member with data keeps its UUID, so that an arbitrator that kept running recognizes it.
            write(self.volume.view, admission.with_new_identities(read(self.volume.view)))

    def discard_view(self, reason: str) -> None:
        if self.volume.view.exists():
            remove(self.volume.view)
            log(f"discarding the saved view: {reason}")

    def grow_gcache(self) -> list[str]:
        """Returns the argument that sizes the gcache for the data."""
        options = re.search(r'(?m)^wsrep-provider-options="(.*)"$', read(config.SERVER_OPTIONS))
        if not options:
            return []
        own = size_of(self.volume.data)
        data = admission.data_size(own, peers.statuses())
        self.state.gcache_bytes = pressure.gcache(self.state.gcache_bytes, data, self.volume.free() + own - data)
        return ["--wsrep-provider-options=" + re.sub(r"gcache\.size=\w+", f"gcache.size={self.state.gcache_bytes >> 20}M", options[1])]

    def explain(self, why: str) -> None:
        if why != self.state.why:
            self.state.why = why
            log(f"not started: {why}")

    def refuse(self, objection: str) -> NoReturn:
        """Reports the objection until the member is stopped. Exiting would only cause a restart loop."""
        self.explain(f"{objection}: not overwritten; replace this member if nothing of it is needed")
        while not self.state.stop.wait(1):
            pass
        sys.exit(1)
