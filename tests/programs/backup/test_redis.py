"""Backups of Redis and Valkey, with real servers and a real repository."""
import os
import sys

from lab import (
    PACKAGE,
    Lab,
    backup_work,
    docker,
    free_port,
    now_ms,
    source,
    stage_work,
    wait,
)

sys.path.insert(0, str(PACKAGE.parent))
from muster_backup.redis.resp import Connection, ReplyError
from muster_backup.redis.topology import slot_of

IMAGES = ["backup-redis-7", "backup-redis-8", "backup-valkey"]
REDIS_7, REDIS_8, VALKEY = IMAGES
FUNCTION = "#!lua name=answers\nredis.register_function('answer', function() return 42 end)"


def flavour(recipe):
    return "valkey" if recipe == VALKEY else "redis"


class Server:
    """A server with the persistence and replication settings of a member."""

    def __init__(self, lab, *settings, recipe=REDIS_8, options=()):
        self.port = free_port()
        self.address = f"127.0.0.1:{self.port}"
        self.name = lab.start(recipe, 6379, {"/data": lab.directory(6379)}, f"{flavour(recipe)}-server", "--bind", "127.0.0.1",
                              "--port", self.port, "--dir", "/data", "--appendonly", "yes", "--save", "", "--repl-diskless-sync-delay", "0",
                              "--user", "muster-admin", "on", ">secret", "~*", "&*", "+@all", *settings, options=options)
        self.await_ready()

    def await_ready(self):
        def is_ready():
            with Connection(self.address) as connection:
                return connection.info()["loading"] == "0"
        wait("the server", is_ready)

    def call(self, *words, database=0):
        return self.pipeline([("SELECT", database), words] if database else [words])[-1]

    def pipeline(self, commands):
        with Connection(self.address) as connection:
            return connection.pipeline(commands)

    def info(self):
        with Connection(self.address) as connection:
            return connection.info()

    def crash(self):
        docker("restart", "--time=0", "--signal=KILL", self.name)
        self.await_ready()


class Redis(Lab):
    def worker(self, servers, role="backup", recipe=REDIS_8, **engine):
        engine = {"name": flavour(recipe), "server": f"/usr/bin/{flavour(recipe)}-server", "cluster": False, "shards": 1, "replicas": 0,
                  "databases": 16, "maxmemory": 100 << 20, "eviction": "noeviction", "members": [server.address for server in servers],
                  "user": "muster-admin", "password_file": "/muster/secrets/admin", "retry_seconds": 3, **engine}
        return self.container(recipe, "redis", role, secrets={"secrets/admin": "secret"}, engine=engine)

    def restore(self, servers, **engine):
        worker = self.worker(servers, "restore", **engine)
        load = {"action": "load", "source": source("backup", worker.order(stage_work())["backup"]["id"])}
        worker.order(load)
        return worker, load

    def refusal(self, role="restore", **engine):
        return self.worker([], role, **engine).order(stage_work(), "failed")["error"]["code"]

    def replica(self, master, recipe=REDIS_8):
        replica = Server(self, "--replicaof", "127.0.0.1", master.port, recipe=recipe)
        wait("replication", lambda: replica.info()["master_link_status"] == "up")
        return replica

    def cluster(self, count):
        buses = [free_port() for _ in range(count)]
        servers = [Server(self, "--cluster-enabled", "yes", "--cluster-port", bus) for bus in buses]
        for index, server in enumerate(servers):
            server.call("CLUSTER", "ADDSLOTSRANGE", 16384 * index // count, 16384 * (index + 1) // count - 1)
            server.call("CLUSTER", "SET-CONFIG-EPOCH", index + 1)
        for server in servers[1:]:
            server.call("CLUSTER", "MEET", "127.0.0.1", servers[0].port, buses[0])
        wait("the cluster", lambda: all(b"cluster_state:ok" in server.call("CLUSTER", "INFO") for server in servers))
        return servers

    def test_all_kinds_of_data_survive_a_restore_and_a_restart(self):
        master, expiry = Server(self), now_ms() + 3_600_000
        replica = self.replica(master)
        master.pipeline([("SET", f"key{number}", number) for number in range(5000)] + [
            ("SET", b"binary\r\n\xff", b"\x00\r\n"), ("SET", "expires", 1, "PXAT", expiry), ("SET", "muster:master", "7 7"),
            ("HSET", "hash", "field", 1), ("HPEXPIREAT", "hash", expiry, "FIELDS", 1, "field"), ("FUNCTION", "LOAD", FUNCTION),
            ("XADD", "stream", "1-1", "a", "b"), ("XGROUP", "CREATE", "stream", "group", 0),
            ("XREADGROUP", "GROUP", "group", "reader", "STREAMS", "stream", ">"),
            *[("RPUSH", "large", os.urandom(100_000)) for _ in range(40)], ("SELECT", 9), ("SET", "ninth", 9)])
        self.worker([master, replica]).order(backup_work())
        self.assertEqual((master.info()["sync_full"], replica.info()["sync_full"]), ("1", "1"), "the snapshot comes from the replica")

        new = Server(self, "--proto-max-bulk-len", "1mb", "--client-query-buffer-limit", "1mb")
        new_replica = self.replica(new)
        new.call("SET", "muster:master", "1 20")
        worker, load = self.restore([new_replica, new], replicas=1)
        worker.order(load)
        self.assertEqual(new.call("CONFIG", "GET", "proto-max-bulk-len")[1], b"1048576")
        self.assertEqual(new_replica.call("DBSIZE"), master.call("DBSIZE"))
        self.assertGreaterEqual(int(new.info()["aof_rewrites"]), 2)
        new.crash()
        for command in [("DBSIZE",), ("GET", b"binary\r\n\xff"), ("PEXPIRETIME", "expires"), ("PEXPIRETIME", "key1"), ("FCALL", "answer", 0),
                        ("HPEXPIRETIME", "hash", "FIELDS", 1, "field"), ("XPENDING", "stream", "group"), ("LRANGE", "large", 0, -1)]:
            self.assertEqual(new.call(*command), master.call(*command), command)
        self.assertEqual((new.call("GET", "ninth", database=9), new.call("GET", "muster:master")), (b"9", b"1 20"))

    def test_a_cluster_is_restored_to_another_number_of_shards_but_not_saved_during_a_migration(self):
        old = self.cluster(3)
        keys = [b"key%d" % number for number in range(300)] + [b"{tag}1", b"{}a", b"a{b", b"{a}{b}"]
        self.assertEqual([slot_of(key) for key in keys], old[0].pipeline([("CLUSTER", "KEYSLOT", key) for key in keys]))
        for server in old:
            for key in keys:
                try:
                    server.call("SET", key, key)
                except ReplyError as error:
                    self.assertEqual(error.code, "MOVED")
        sidecar = self.worker(old, cluster=True, shards=3)
        old[0].call("CLUSTER", "SETSLOT", 0, "MIGRATING", old[1].call("CLUSTER", "MYID"))
        self.assertIn("migrated", sidecar.order(backup_work(), "failed")["error"]["message"])
        old[0].call("CLUSTER", "SETSLOT", 0, "STABLE")
        sidecar.order(backup_work())
        new = self.cluster(2)
        self.restore(new, cluster=True, shards=2, databases=1)
        self.assertEqual(sorted(key for server in new for key in server.call("KEYS", "*")), sorted(keys))

    def test_a_set_is_fetched_again_if_a_slot_moves_between_two_shards(self):
        servers = self.cluster(2)
        first, last = "{18}moved", "{48}slow"
        servers[0].call("SET", first, 1)
        servers[1].pipeline([("SET", last, 1), ("CONFIG", "SET", "rdb-key-save-delay", 4_000_000)])
        sidecar = self.worker(servers, cluster=True, shards=2)
        sidecar.assign(backup_work())
        wait("the second snapshot", lambda: servers[1].info()["rdb_bgsave_in_progress"] == "1")
        servers[0].call("DEL", first)
        owner = servers[1].call("CLUSTER", "MYID")
        for server in reversed(servers):
            server.call("CLUSTER", "SETSLOT", slot_of(first.encode()), "NODE", owner)
        servers[1].pipeline([("SET", first, 2), ("CONFIG", "SET", "rdb-key-save-delay", 0)])
        self.assertEqual(sidecar.await_state("done")["state"], "done")
        new = Server(self)
        self.restore([new])
        self.assertEqual(new.call("MGET", first, last), [b"2", b"1"])

    def test_a_transfer_counts_as_no_replica_and_a_killed_one_as_no_backup(self):
        server = Server(self)
        server.pipeline([("SET", "key", 1), ("CONFIG", "SET", "rdb-key-save-delay", 30_000_000, "min-replicas-to-write", 1)])
        sidecar = self.worker([server], retry_seconds=0)
        sidecar.assign(backup_work())
        info = wait("the transfer", lambda: (info := server.info())["rdb_bgsave_in_progress"] == "1" and info)
        self.assertIn(",port=0,", info["slave0"])
        self.assertEqual(info["min_slaves_good_slaves"], "0")
        docker("kill", server.name)
        self.assertEqual(sidecar.await_state("done")["error"]["code"], "service-unavailable")
        self.assertEqual(self.refusal(), "no-backup")

    def test_data_that_does_not_fit_and_a_damaged_object_are_refused(self):
        server = Server(self)
        server.pipeline([("SELECT", 3)] + [("SET", number, os.urandom(100_000)) for number in range(50)])
        self.worker([server]).order(backup_work())
        self.assertEqual(self.refusal(maxmemory=4 << 20), "exceeds-maxmemory")
        self.assertEqual(self.refusal(cluster=True, shards=3, databases=1), "too-few-databases")
        self.damage(self.objects("/data/")[0])
        self.assertEqual(self.refusal("verify"), "backup-damaged")

    def test_a_full_backup_is_whole_after_damage(self):
        server, new = Server(self), Server(self)
        server.call("SET", "key", os.urandom(20 << 20))
        sidecar = self.worker([server])
        sidecar.order(backup_work())
        self.damage(self.objects("/data/")[0])
        sidecar.order(backup_work(full=True))
        self.restore([new])
        self.assertTrue(new.call("GET", "key") == server.call("GET", "key"))

    def test_verification_fails_where_a_restore_would(self):
        servers = self.cluster(2)
        for number, server in enumerate(servers):
            server.call("FUNCTION", "LOAD", FUNCTION.replace("answers", f"library{number}"))
        self.worker(servers, cluster=True, shards=2).order(backup_work())
        for role in ("verify", "restore"):
            self.assertEqual(self.refusal(role, cluster=True, shards=2), "command-rejected")

    def round_trip(self, fill, maxmemory, eviction="noeviction", parameters=None, options=()):
        """Fills a server, and restores it into one with the same settings. Returns both."""
        settings = {"maxmemory": maxmemory, "maxmemory-policy": eviction, "enable-debug-command": "yes", **(parameters or {})}
        words = [word for name, value in settings.items() for word in (f"--{name}", value)]
        old, new = Server(self, *words), Server(self, *words, options=options)
        fill(old)
        sidecar = self.worker([old])
        sidecar.number = old.port
        sidecar.order(backup_work())
        self.restore([new], maxmemory=maxmemory, eviction=eviction, parameters=parameters or {}, databases=int(settings.get("databases", 16)))
        for name in settings:
            self.assertEqual(new.call("CONFIG", "GET", name), old.call("CONFIG", "GET", name))
        return old, new

    def assert_same(self, old, new, *commands):
        for command in [("DBSIZE",), ("DEBUG", "DIGEST"), *commands]:
            self.assertEqual(new.call(*command), old.call(*command), command)

    def test_a_server_at_or_beyond_maxmemory_is_restored(self):
        def until_refused(server):
            self.assertRaisesRegex(ReplyError, "OOM", server.pipeline, [("SET", number, os.urandom(2000)) for number in range(10_000)])

        def in_one_script(server):
            server.call("EVAL", "for n = 1, 12000 do redis.call('SET', n, string.rep('x', 2000)) end", 0)

        for fill in (until_refused, in_one_script):
            self.assert_same(*self.round_trip(fill, 16 << 20))

    def test_a_full_cache_is_restored(self):
        for eviction in ("volatile-lru", "allkeys-lfu"):
            old, new = self.round_trip(lambda server: server.pipeline([("SET", n, os.urandom(2000), "EX", 3600) for n in range(10_000)]),
                                       16 << 20, eviction)
            self.assertGreater(int(old.info()["evicted_keys"]), 0)
            self.assertGreater(new.call("DBSIZE"), 0.97 * old.call("DBSIZE"))

    def test_one_key_that_fills_a_member_is_restored_within_its_memory(self):
        def fill(server):
            server.pipeline([("RPUSH", "queue", os.urandom(1000)) for _ in range(65_000)])

        self.assert_same(*self.round_trip(fill, 76 << 20, options=["--memory=128m", "--memory-swap=128m"]))

    def test_the_service_s_parameters_apply_to_the_load(self):
        def fill(server):
            server.pipeline([("RPUSH", f"list{number % 4}", "x" * 4000) for number in range(10_000)] + [("SELECT", 63), ("SET", b"", b"")])

        parameters = {"list-compress-depth": "1", "databases": "64", "timeout": "1", "proto-max-bulk-len": "1048576",
                      "notify-keyspace-events": "", "client-output-buffer-limit": "normal 1048576 0 0", "maxmemory-clients": "10%"}
        self.assert_same(*self.round_trip(fill, 16 << 20, parameters=parameters))

    def test_large_keys_of_every_type_are_restored(self):
        expiry, values = now_ms() + 3_600_000, [os.urandom(1000) for _ in range(3000)]

        def fill(server):
            server.pipeline([command for number, value in enumerate(values, 1) for command in [
                ("APPEND", "string", value), ("SADD", "set", value), ("ZADD", "scores", repr(number / 7), value),
                ("HSET", "hash", number, value), ("XADD", "stream", number, "a", value, "a", "repeated")]])
            server.pipeline([
                ("ZADD", "scores", "-inf", "lowest"), ("PEXPIREAT", "set", expiry), ("HPEXPIREAT", "hash", expiry, "FIELDS", 1, 7),
                ("HSET", "expired", "field", 1), ("HPEXPIRE", "expired", 1, "FIELDS", 1, "field"), ("SET", b"k" * (3 << 20), ""),
                ("XGROUP", "CREATE", "stream", "group", 0), ("XGROUP", "CREATE", "stream", "idle", "$"),
                ("XREADGROUP", "GROUP", "group", "reader", "COUNT", 1500, "STREAMS", "stream", ">"), ("XDEL", "stream", 3000),
                ("XGROUP", "CREATECONSUMER", "stream", "group", "waiting"), ("XGROUP", "CREATE", "empty", "group", 0, "MKSTREAM")])

        old, new = self.round_trip(fill, 100 << 20)
        self.assert_same(old, new, ("PEXPIRETIME", "set"), ("HPEXPIRETIME", "hash", "FIELDS", 2, 7, 8), ("XINFO", "GROUPS", "stream"),
                         ("XPENDING", "stream", "group"), ("XADD", "stream", "3000-*", "a", "b"))

    def test_another_engine_and_a_newer_version_are_refused(self):
        server = Server(self)
        server.call("SET", "key", 1)
        self.worker([server]).order(backup_work())
        self.assertEqual(self.refusal(recipe=VALKEY), "wrong-engine")
        self.assertEqual(self.refusal(recipe=REDIS_7), "newer-version")

    def test_valkey_and_redis_7_are_restored(self):
        for old_recipe, new_recipe in [(VALKEY, VALKEY), (REDIS_7, REDIS_7), (REDIS_7, REDIS_8)]:
            old, new = Server(self, recipe=old_recipe), Server(self, recipe=new_recipe)
            old.pipeline([("ZADD", "scores", 1, old.port), ("FUNCTION", "LOAD", FUNCTION), ("HSET", "large", 1, bytes(3 << 20)),
                          ("XADD", "stream", 1, "large", bytes(3 << 20)), ("XGROUP", "CREATE", "stream", "group", 0),
                          ("XREADGROUP", "GROUP", "group", "reader", "STREAMS", "stream", ">")])
            sidecar = self.worker([old, self.replica(old, old_recipe)], recipe=old_recipe)
            sidecar.number = old.port
            sidecar.order(backup_work())
            self.restore([new, self.replica(new, new_recipe)], recipe=new_recipe, parameters={"notify-keyspace-events": ""})
            self.assertEqual((new.call("HSTRLEN", "large", 1), new.call("XPENDING", "stream", "group")[0]), (3 << 20, 1))
            self.assertEqual((new.call("ZSCORE", "scores", old.port), new.call("FCALL", "answer", 0)), (b"1", 42))
