"""What `verify` asks of `muster-mariadb` inside its image: which volumes may join a cluster. No part of the image."""
import contextlib
import http.client
import importlib.machinery
import importlib.util
import io
import json
import os
import tempfile
import time

loader = importlib.machinery.SourceFileLoader("member", "/usr/local/bin/muster-mariadb")
member = importlib.util.module_from_spec(importlib.util.spec_from_loader("member", loader))
loader.exec_module(member)

OURS, OTHER, NONE = "5a3f7c1e-0000-11ef-8000-000000000001", "77777777-0000-11ef-8000-000000000002", member.NO_HISTORY


def peer(uuid=OURS, position=100, queue=0, primary=True, history=OURS):
    return {"primary": primary, "uuid": uuid, "position": position, "queue": queue, "history": history}


def joins(at, recorded="", copying=False, peers=(peer(),), data=True):
    return not member.foreign(data, at, recorded, copying, list(peers))


waiting = peer(uuid=None, primary=False)
# A member that is back, a new one, one whose copy was interrupted.
assert joins(f"{OURS}:90", OURS) and joins(f"{OURS}:90") and joins(None, data=False) and joins(None, OURS, data=False)
assert joins(f"{NONE}:-1", copying=True) and joins(f"{NONE}:-1", OURS)
# Another cluster's, whoever knows it: the others in their view, the others that wait, the volume itself.
assert not joins(f"{OTHER}:90") and not joins(f"{OTHER}:90", peers=[waiting]) and not joins(f"{OTHER}:90", OURS, peers=[])
assert not joins(f"{OTHER}:90", copying=True)
# A server's that was in no cluster.
assert not joins(f"{NONE}:-1")
# Nobody knows better; or the others are not of one mind, which is for the coordinators to tell.
assert joins(f"{OURS}:90", peers=[]) and joins(f"{NONE}:-1", peers=[waiting])
assert joins(f"{OURS}:90", OURS, peers=[peer(), peer(uuid=OTHER, history=OTHER)])
# Others that have lost track of theirs would overwrite it all the same.
assert not joins(f"{OURS}:90", OURS, peers=[peer(uuid=NONE)]) and joins(f"{OURS}:90", OURS, peers=[peer(), peer(uuid=NONE)])

# Writes that nobody else has, unless the others have only yet to apply them.
assert member.behind(f"{OURS}:101", [peer(), peer(position=99)]) == 100
assert member.behind(f"{OURS}:101", [peer(queue=1)]) is None and member.behind(f"{OURS}:100", [peer()]) is None
assert member.behind(f"{OURS}:101", []) is None and member.behind(f"{OURS}:101", [waiting]) is None
assert member.behind(f"{OURS}:101", [peer(uuid=OTHER)]) is None and member.behind(None, [peer()]) is None

# A whole copy: only where nobody keeps what is missing; a program from before does not say what it keeps.
def keeps(downto, **more):
    return {**peer(**more), "cached_from": downto}


assert not member.is_too_old(f"{OURS}:90", [keeps(91)]) and member.is_too_old(f"{OURS}:90", [keeps(92), keeps(2**64 - 1)])
assert not member.is_too_old(f"{OURS}:90", [keeps(92), keeps(80)]) and not member.is_too_old(f"{OURS}:100", [keeps(2**64 - 1)])
assert not member.is_too_old(f"{OURS}:90", [peer()]) and not member.is_too_old(f"{OURS}:90", [waiting])

# Two copies at most, and never into too little room.
GIB = 1 << 30
assert not member.no_copy(0, 10 * GIB, 12 * GIB) and not member.no_copy(1, 0, GIB)
assert "failed" in member.no_copy(2, 0, 100 * GIB) and "room for 10.0 GiB" in member.no_copy(0, 10 * GIB, 10 * GIB)

# A mark begins no second cluster: neither one of an earlier start, nor beside somebody who was told to begin since.
assert not member.outdated(5, []) and not member.outdated(5, [waiting]) and member.outdated(3600, []) and member.outdated(-5, [])
assert "two" in member.outdated(5, [{"name": "two", "begins": True}]) and member.outdated(5, [{**peer(), "name": "three"}])

# The last view: only in which this member had everything, and with a server that knows how far it is.
VIEW = f"3 {OURS} 7"
assert not member.unfit(VIEW, VIEW, OURS, f"{OURS}:90")
assert member.unfit(f"3 {OURS} 8", VIEW, OURS, f"{OURS}:90") and member.unfit(VIEW, "", OURS, f"{OURS}:90")
assert member.unfit(VIEW, VIEW, NONE, f"{OURS}:90") and member.unfit(VIEW, VIEW, OURS, None)


def saved(me, number, members=("3024024b-fa87-11f1-9fb4-7a7cb2d5fcd5", "31bf6453-fa87-11f1-8657-fe404c5e6256")):
    lines = "".join(f"member: {one} 0\n" for one in members)
    return f"my_uuid: {members[me]}\n#vwbeg\nview_id: 3 {OURS} {number}\nbootstrap: 0\n{lines}#vwend\n"


# Its members find each other under other names: the same on each, for good, and others for each view.
one, other = (member.renamed(saved(me, 7)).split("#vwbeg") for me in (0, 1))
assert one[1] == other[1] != saved(0, 7).split("#vwbeg")[1] and one[0] != other[0]
assert one[0].split()[1] in one[1] and other[0].split()[1] in one[1]
assert member.renamed("#vwbeg".join(one)) == "#vwbeg".join(one) and member.renamed(saved(0, 8)).split("#vwbeg")[0] != one[0]


def volume(ask, *there):
    """What is answered beside a volume with these files."""
    with tempfile.TemporaryDirectory() as member.DATA:
        member.TEMPORARY = f"{member.DATA}/tmp"
        for name in there:
            os.mkdir(f"{member.DATA}/{name}")
        return ask()


def has_data():
    with contextlib.redirect_stdout(io.StringIO()) as said:
        member.position()
    return json.loads(said.getvalue())["data"]


# Power was lost in the middle of a whole copy: no lost volume, about which an operator would be asked.
assert volume(has_data, ".sst") and not volume(has_data)


def failures():
    """What is left of the files of changes that failed, and of others."""
    for at in range(member.FAILURES + 2):
        path = f"{member.DATA}/GRA_9_{at}_v2.log"
        open(path, "w").close()
        os.utime(path, (at, at))
    member.clear_failures()
    return sorted(os.listdir(member.DATA), key=lambda name: os.path.getmtime(f"{member.DATA}/{name}"))


left = volume(failures, "ibdata1")
assert len(left) == member.FAILURES + 1 and left[0] == "GRA_9_2_v2.log" and left[-1] == "ibdata1"


def copies(grew):
    """Whether a member whose server began a minute ago takes a copy, which last grew so many seconds ago."""
    one, now = object.__new__(member.Member), time.monotonic()
    one.begun, one.grew = now - 60, now - grew
    return lambda: one.copies(now)


# One that comes, one that came and is made ready, one whose giver lost power.
assert volume(copies(10), ".sst") and volume(copies(300), ".sst", ".sst/xtrabackup_checkpoints")
assert not volume(copies(300), ".sst") and not volume(copies(10))


def heir(**said):
    """Who gets the writing of a member whose disk is full from the one other that says this of itself."""
    one, told = object.__new__(member.Member), []
    one.name, one.peers, one.open = "one", lambda: {"two": {"synced": True, **said}}, set
    member.connect, member.rows = contextlib.nullcontext, lambda db, statement, values: told.extend(values)
    with contextlib.redirect_stdout(io.StringIO()):
        return one.hand_over(member.has_room) and told[0]


assert heir(free=GIB) == "two" and not heir(free=GIB, leaving=True) and not heir(free=200 << 20) and not heir()


def followed(*answers, after=0):
    """Whether a proxy still sends writes, so many seconds after these answers (its address, yes) to /write."""
    followers = member.Followers()
    for address, yes in answers:
        followers.told(address, yes, 100)
    return followers.any(100 + after)


YES, NO = ("a", True), ("a", False)
assert followed(YES) and followed(YES, NO) and followed(YES, NO, YES, NO) and followed(YES, ("b", True), NO, NO)
assert not followed(NO) and not followed(YES, NO, NO) and not followed(YES, NO, NO, NO) and not followed(YES, after=member.SILENT)


def sessions_left(*answers, commits=0):
    """Of a member that has the writing no more, after these answers to /write, and whether it has let go. So often a KILL is denied."""
    followers, denied = member.Followers(), iter(range(commits))
    there = {1: ("system user", ""), 2: ("shop", "a:40001"), 3: ("shop", "b:40002"), 4: ("root", "localhost")}

    def rows(db, statement, values=()):
        if values and next(denied, None) is not None:
            raise member.pymysql.Error(1095, "You are not owner of thread")
        return there.pop(*values) if values else [(session, *whose) for session, whose in there.items()]

    member.rows = rows
    for address, yes in answers:
        followers.told(address, yes, 100)
    followers.let_go(None, 100)
    return list(there), not followers.led


assert sessions_left(YES, NO, NO) == sessions_left(YES, NO, NO, commits=1) == ([1, 3, 4], True)
assert sessions_left(YES, NO) == sessions_left(YES, NO, NO, commits=10**6) == ([1, 2, 3, 4], False)
assert sessions_left(NO, NO) == ([1, 2, 3, 4], True)


def awaits(said, present=("one", "two", "three"), after=0, third=None):
    """Whether a member that got the writing so many seconds ago waits, while the one before and a third one say this."""
    one = object.__new__(member.Member)
    one.name, one.peer = "one", {"two": said, "three": third}.get
    return not one.awaits("two", present, 100) and one.awaits("one", present, 100 + after)


assert awaits({"writer": True}) and awaits({"followed": True}, after=60) and awaits(None)
assert not awaits({"followed": False}) and not awaits(None, after=member.SILENT) and not awaits({"writer": True}, present=["one"])
assert awaits({"followed": False}, third={"followed": True})


def first_start():
    """Of a member whose first start made its data and ended before the server had a history."""
    one = object.__new__(member.Member)
    one.name, one.cluster, one.history, one.peers = "one", True, "", dict
    member.recovered = lambda: f"{NONE}:-1"
    return one.arguments(form=True)


assert volume(first_start, "ibdata1") == ["--wsrep-new-cluster"]


def ended(*_, **__):
    """A member that was killed while it answered."""
    raise http.client.IncompleteRead(b'{"name": ')


one = object.__new__(member.Member)
one.name, one.config = "one", {"check_port": 9200}
member.config = lambda: {"peers": {"one": "127.0.0.1", "two": "127.0.0.2"}}
member.urllib.request.urlopen = ended
assert one.peers() == {}
