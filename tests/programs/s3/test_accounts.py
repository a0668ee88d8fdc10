"""Service accounts and groups keep their restrictions through an edit and an import."""
from typing import Any

import admin
from botocore.credentials import Credentials
from servers import BUCKET, ROOT, Servers, read
from test_requests import allow, client_of, is_allowed

KEY = "secret-of-the-account"
READ_ONLY = {"Version": "2012-10-17", "Statement": [allow("GetObject")]}


def add_service_account(s3: Any, name: str, policy: dict[str, Any] | None = None) -> None:
    admin.import_accounts(s3, svcaccts={name: {"parent": ROOT, "accessKey": name, "secretKey": KEY, "sessionPolicy": policy}})


def edit(s3: Any, name: str, **changes: Any) -> None:
    admin.call(s3, "POST", f"update-service-account?accessKey={name}", admin.encrypted(changes))


class Accounts(Servers):
    def test_an_edit_changes_the_policy_only_if_it_has_one(self) -> None:
        s3, found = self.service(1)[0].s3, {}
        s3.put_object(Bucket=BUCKET, Key="key", Body=b"")
        edits = {
            "status": {"newStatus": "on"}, "secret": {"newSecretKey": KEY}, "description": {"newDescription": "text"},
            "null": {"newPolicy": None}, "versionless": {"newPolicy": {"Statement": [allow("PutObject")]}},
            "empty": {"newPolicy": {}}, "no-statements": {"newPolicy": {"Statement": []}},
        }
        for name, changes in edits.items():
            add_service_account(s3, name, READ_ONLY)
            edit(s3, name, **changes)
            user = client_of(s3, Credentials(name, KEY))
            found[name] = "r" * is_allowed(user.get_object, Key="key") + "w" * is_allowed(user.put_object, Key="key", Body=b"")
        self.assertEqual(found, dict.fromkeys(edits, "r") | {"versionless": "w", "empty": "rw", "no-statements": "rw"})

    def test_an_import_leaves_disabled_accounts_and_groups_disabled(self) -> None:
        source = self.service(1)[0].s3
        self.first_port += 1
        target, states = self.service(1)[0].s3, ("enabled", "disabled")
        admin.import_accounts(
            source, policies={"reader": READ_ONLY},
            users={f"member-{state}": {"secretKey": KEY, "status": "enabled"} for state in states},
            groups={state: {"members": [f"member-{state}"]} for state in states},
            group_mappings={state: {"policy": "reader"} for state in states})
        admin.call(source, "PUT", "set-group-status?group=disabled&status=disabled")
        for state in states:
            add_service_account(source, f"account-{state}")
        edit(source, "account-disabled", newStatus="off")
        admin.import_archive(target, admin.call(source, "GET", "export-iam"))
        target.put_object(Bucket=BUCKET, Key="key", Body=b"")
        names = [f"{kind}-{state}" for kind in ("account", "member") for state in states]

        def readers() -> list[str]:
            return [name for name in names if read(client_of(target, Credentials(name, KEY)), "key") == b""]
        self.assertEqual(readers(), ["account-enabled", "member-enabled"])
        edit(target, "account-disabled", newStatus="on")
        admin.call(target, "PUT", "set-group-status?group=disabled&status=enabled")
        self.assertEqual(readers(), names)
