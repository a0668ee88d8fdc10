"""`muster secret rotate` while apps log in."""

import lab
from lab import muster, run

SCRIPT = (lab.HERE / "logins.py").read_text()
TABLE = "CREATE TABLE logins (name text, error text)"
COUNTS = "SELECT name, count(*) > 50, max(error) FROM logins GROUP BY name ORDER BY name"
ENGINES = {
    "accounts": {"kind": "postgres", "mode": "single", "pool": True, "backup": False},
    "rows": {"kind": "mariadb", "mode": "single", "backup": False},
    "cache": {"kind": "redis", "mode": "single", "network": "dbnet", "backup": False},
    "files": {"kind": "s3", "mode": "single", "buckets": [{"name": "photos"}], "users": [{"name": "app"}], "backup": False},
}


def app(image, python, uses, logins, env=None):
    return {
        "kind": "app", "image": image, "replicas": 2, "networks": ["dbnet", "stornet"], "uses": uses, "init": True,
        "entrypoint": [python, "/logins.py", "serve", *logins], "files": [{"path": "/logins.py", "content": SCRIPT}],
        "probe": {"tcp": {"port": 8080}}, "update": {"soak": "1s"},
        "env": {name: f"${{uses:{part}}}" for name, part in logins.items()} | (env or {}),
    }


APPS = {
    "shop": app("muster/postgres:17", "/opt/patroni/bin/python", ["accounts", "cache", "files"],
                {"postgres": "accounts.url", "postgres_pool": "accounts.pool-url", "redis": "cache.url", "s3": "files.url"},
                {"USER_FILE": "/muster/accounts/user", "PASSWORD_FILE": "/muster/accounts/password"}),
    # One replica, and a literal user name.
    "wiki": app("muster/postgres:17", "/opt/patroni/bin/python", ["accounts"], {"libpq": "accounts.host"},
                {"PGUSER": "app", "PGDATABASE": "app", "PGPASSWORD": "${uses:accounts.password}"}) | {"replicas": 1},
    "blog": app("muster/mariadb:11.8", "python3", ["rows"], {"mariadb": "rows.url"}),
}


def in_app(name, *command, **options):
    return run(lab.inside(lab.members(name)[0], *command), **options)


def logins():
    """No login of a running member fails, and afterwards only the new password is valid."""
    with lab.services(**ENGINES) as declared:
        sql_in_accounts(f"{TABLE}; ALTER TABLE logins OWNER TO app; ALTER ROLE app SET work_mem = '5MB'")
        run(lab.mariadb("rows"), TABLE)
        declared |= APPS
        lab.apply(declared)
        for service, client in (("accounts", "shop"), ("cache", "shop"), ("files", "shop"), ("rows", "blog")):
            old = in_app(client, "cat", f"/muster/{service}/url")
            muster(f"secret rotate {service}/app")
            login = [*APPS[client]["entrypoint"][:2], ENGINES[service]["kind"]]
            in_app(client, *login, old, code=1)
            if service == "files":
                in_app(client, *login, old.replace("//app:", "//muster_interim_app:"), code=1, says="403")
            lab.settle()
            in_app(client, *login, in_app(client, "cat", f"/muster/{service}/url"))
        found = sql_in_accounts(COUNTS).splitlines() + run(lab.mariadb("rows"), COUNTS).splitlines()
        assert found == [f"{name}|t|" for name in ("files", "libpq", "postgres", "postgres_pool", "redis", "s3")] + ["mariadb\t1"], found
        assert not sql_in_accounts("SELECT rolname FROM pg_roles WHERE rolname ~ 'interim'")


def sql_in_accounts(statements):
    return lab.superuser("accounts", f"\\c app\n{statements}")
