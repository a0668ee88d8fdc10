"""Usage: check.py CONTRACT [HETZNER_OPENAPI]

The providers' SDKs must send the contract's requests and understand its replies, which may omit fields.
Their transports are replaced, so nothing is sent.
"""

import json
import re
import sys
from collections.abc import Callable
from itertools import product
from pathlib import Path
from typing import Any, Literal, Required, Union, get_args, get_origin, get_type_hints
from unittest.mock import Mock, patch

import cloudflare
import hcloud
import httpx
from cloudflare.types import dns, shared, zones
from hcloud.floating_ips import FloatingIP
from hcloud.servers import Server

BASE = "https://provider.invalid"


def has_type(value: Any, kind: Any) -> bool:
    """Whether JSON fits a type of Cloudflare's SDK, which is generated from its OpenAPI description."""
    origin, arguments = get_origin(kind), get_args(kind)
    if origin is Literal:
        return value in arguments
    if origin is Union:
        return any(has_type(value, one) for one in arguments)
    if origin is Required or hasattr(kind, "__metadata__"):
        return has_type(value, arguments[0])
    if origin:
        return isinstance(value, list) and all(has_type(item, arguments[0]) for item in value)
    if not isinstance(value, dict):
        return type(value) is kind or (type(value), kind) == (int, float)
    if hasattr(kind, "model_fields"):
        fields = {key: field.annotation for key, field in kind.model_fields.items()}
    else:
        fields = get_type_hints(kind, include_extras=True)
    required = {key for key, field in fields.items() if get_origin(field) is Required}
    return required <= value.keys() <= fields.keys() and all(has_type(value[key], fields[key]) for key in value)


def check_cloudflare(name: str, request: Any, status: int, reply: Any) -> None:
    handler = Mock(return_value=httpx.Response(status, json=reply))
    transport = httpx.Client(transport=httpx.MockTransport(handler), trust_env=False)
    client = cloudflare.Cloudflare(api_token="token", base_url=BASE, http_client=transport, max_retries=0)
    records, zone = client.dns.records, {"zone_id": "z1"}
    calls: dict[str, Any] = {
        "GET /zones": (client.zones.list, {}, zones.ZoneListParams, list[zones.Zone]),
        "GET /zones/z1/dns_records": (records.list, zone, dns.RecordListParams, list[dns.RecordResponse]),
        "POST /zones/z1/dns_records/batch": (records.batch, zone, dns.RecordBatchParams, dns.RecordBatchResponse),
    }
    call, path, parameters, result = calls[name]
    assert has_type(request | path, parameters), request
    assert has_type(reply["result"], result), reply
    call(**request, **path)
    sent = handler.call_args.args[0]
    assert (f"{sent.method} {sent.url.path}", sent.headers["authorization"]) == (name, "Bearer token")
    assert json.loads(sent.content) == request if sent.content else sent.url.params == httpx.QueryParams(request)


def was_read(value: Any, parsed: Any) -> bool:
    """Whether an object of Hetzner's SDK has the JSON's values. It turns ids into objects, and moves that of an address."""
    if isinstance(value, list):
        return all(was_read(*pair) for pair in zip(value, parsed, strict=True))
    if isinstance(value, dict) and not isinstance(parsed, dict):
        return all(was_read(value[key], getattr(parsed, key)) for key in value.keys() - {"id"})
    return bool(value == getattr(parsed, "id", parsed))


def check_hetzner(name: str, request: Any, status: int, reply: Any) -> None:
    client = hcloud.Client("token", api_endpoint=BASE)
    addresses = client.floating_ips
    calls: dict[str, Callable[..., Any]] = {
        "GET /servers": client.servers.get_list,
        "GET /floating_ips": addresses.get_list,
        "GET /floating_ips/7": lambda: addresses.get_by_id(7),
        "PUT /floating_ips/7": lambda: addresses.update(FloatingIP(7)),
        "POST /floating_ips/7/actions/assign": lambda server: addresses.assign(FloatingIP(7), Server(server)),
        "POST /floating_ips/7/actions/unassign": lambda: addresses.unassign(FloatingIP(7)),
        "GET /actions/13": lambda: client.actions.get_by_id(13),
    }
    text = json.dumps(reply)
    response = Mock(ok=status < 400, content=text, headers={}, json=lambda: json.loads(text))
    with patch("requests.Session.request", return_value=response) as handler:
        parsed = calls[name](**request)
        sent = handler.call_args.kwargs
        assert was_read(reply if "meta" in reply else next(iter(reply.values())), parsed), reply
    assert f"{sent['method']} {sent['url'].removeprefix(BASE)}" == name
    assert sent["headers"]["Authorization"] == "Bearer token"
    assert sent.get("json", sent.get("params", {})) == request


def check_openapi(api: Any, name: str, request: Any, status: int, reply: Any) -> None:
    types = {dict: "object", list: "array", str: "string", int: "integer", bool: "boolean"}

    def check(value: Any, schema: Any) -> None:
        if "type" not in schema:
            reference = schema.get("allOf", [schema])[0]["$ref"]
            schema = schema | api["components"]["schemas"][reference.split("/")[-1]]
        if value is None:
            assert schema.get("nullable") or "null" in schema["type"], schema
            return
        assert types[type(value)] in schema["type"] and value in schema.get("enum", [value]), (value, schema)
        if isinstance(value, dict):
            for key, field in value.items():
                check(field, schema["properties"][key])
        elif isinstance(value, list):
            for item in value:
                check(item, schema["items"])

    method, path = re.sub(r"\d+", "{id}", name).lower().split()
    operation = api["paths"][path][method]
    check(reply, operation["responses"][str(status)]["content"]["application/json"]["schema"])
    if "requestBody" in operation:
        check(request, operation["requestBody"]["content"]["application/json"]["schema"])
    else:
        check(request, {"type": "object", "properties": {one["name"]: one["schema"] for one in operation["parameters"]}})


def exchanges(provider: Any) -> list[tuple[str, Any, int, Any]]:
    return [
        (name, request, operation["status"], reply)
        for name, operation in provider["operations"].items()
        for request, reply in product(operation["requests"], operation["replies"])
    ]


def main() -> None:
    contract, *descriptions = (json.loads(Path(path).read_bytes()) for path in sys.argv[1:])
    for exchange in exchanges(contract["cloudflare"]):
        check_cloudflare(*exchange)
    assert has_type(contract["cloudflare"]["error"]["errors"], list[shared.ResponseInfo])
    for exchange in exchanges(contract["hetzner"]):
        check_hetzner(*exchange)
        for description in descriptions:
            check_openapi(description, *exchange)
    refusal = contract["hetzner"]["error"]
    try:
        check_hetzner("GET /servers", {}, 401, refusal)
    except hcloud.APIException as error:
        assert was_read(refusal["error"], error)
    print(f"the contract agrees with cloudflare {cloudflare.__version__} and hcloud {hcloud.__version__}")


if __name__ == "__main__":
    main()
