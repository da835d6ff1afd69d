"""Gives generated requests what no schema can: an open session, existing names, and short waits."""

import time
import zlib

import requests
import schemathesis

SESSION, REQUEST = "Folkmoot-Session", "Folkmoot-Request"
# The longest wait or stream, in milliseconds.
WAIT_MS = 20
# The parameters that limit a wait or a stream.
LIMITS = ("wait_ms", "duration_ms")

# Operations of the standard recipes, with valid arguments.
CALLS = [
    ("counter", "add", {"amount": 1}),
    ("locks", "acquire", {"name": "nightly"}),
    ("locks", "acquire", {"name": "free"}),
    ("latches", "wait", {"name": "start"}),
    ("queues", "put", {"name": "mail", "items": ["a"]}),
    ("queues", "take", {"name": "mail"}),
]
# Values of parameters in paths that exist for the session.
EXISTING = {"group": "shards", "member": "tested", "number": 1}


class Session:
    """A session with a wait and a member. A new one follows its end, and every 30 s."""

    header = None
    next_request = 1
    opened = 0.0

    def open(self, url):
        if self.header is None or time.monotonic() - self.opened > 30:
            if self.header is not None:
                requests.delete(f"{url}/v1/session", headers={SESSION: self.header})
            opened = requests.post(f"{url}/v1/sessions", json={"timeout_ms": 300_000}).json()
            self.header, self.next_request, self.opened = opened["session"], 3, time.monotonic()
            first = {"operation": "acquire", "argument": {"name": "nightly"}}
            headers = {SESSION: self.header, REQUEST: "1"}
            requests.post(f"{url}/v1/call/locks", json=first, headers=headers)
            headers[REQUEST] = "2"
            requests.put(f"{url}/v1/groups/shards/members/tested", json={}, headers=headers)


session = Session()


def is_valid(case, part):
    """Returns whether a part of a request was generated to match the document."""
    if case.meta is None:
        return True
    parts = {location.value: info for location, info in case.meta.components.items()}
    return part not in parts or parts[part].mode.is_positive


def shorten(values, name):
    value = values.get(name, 30_000)
    if isinstance(value, str) and value.isascii() and value.isdigit() and len(value) < 20:
        value = int(value)
    # Invalid values stay as they are.
    if type(value) is int and WAIT_MS < value <= (30_000 if name == "wait_ms" else 2**32 - 1):
        values[name] = WAIT_MS


def use_existing_names(case):
    """Changes three of four requests, which would otherwise end with 404."""
    choice = zlib.crc32(ascii((case.path_parameters, case.query, case.body)).encode())
    if choice % 4 == 0:
        return
    for name in EXISTING.keys() & case.path_parameters.keys():
        case.path_parameters[name] = EXISTING[name]
    if case.operation.label == "GET /v1/mounts/{path}":
        case.path_parameters["path"] = CALLS[choice // 4 % len(CALLS)][0]
    if case.operation.label == "POST /v1/call/{mount}":
        mount, operation, argument = CALLS[choice // 4 % len(CALLS)]
        case.path_parameters["mount"] = mount
        if is_valid(case, "body"):
            has_argument = {"argument", "data", "data_hex"} & case.body.keys()
            case.body |= {"operation": operation} | ({} if has_argument else {"argument": argument})


def keep_rules_beyond_schemas(case):
    """A schema cannot order a list, or say that two parameters of a query exclude each other."""
    if case.operation.path.endswith("/samples") and is_valid(case, "body") and isinstance(case.body, dict):
        for sampled in case.body["ranges"]:
            by_hash = {sample["hash"].lower(): sample for sample in sampled["samples"]}
            sampled["samples"] = [by_hash[key] for key in sorted(by_hash)]
    if is_valid(case, "query") and (case.query or {}).get("remove_ttl") in (True, "true"):
        case.query.pop("ttl_ms", None)


@schemathesis.hook
def before_call(context, case, kwargs):
    keep_rules_beyond_schemas(case)
    # Stateful tests take their names from earlier responses.
    if case.meta and case.meta.phase.name.value != "stateful" and is_valid(case, "path"):
        use_existing_names(case)
    declared = {parameter.name for parameter in case.operation.iter_parameters()}
    for name in declared.intersection(LIMITS):
        case.query = dict(case.query or {})
        shorten(case.query, name)
    if case.operation.path.startswith("/v1/call/") and isinstance(case.body, dict):
        shorten(case.body, "wait_ms")
    if is_valid(case, "header") and any(name in case.headers for name in (SESSION, REQUEST)):
        session.open(case.operation.schema.get_base_url().rstrip("/"))
        case.headers[SESSION] = session.header
        if REQUEST in declared:
            case.headers[REQUEST] = str(session.next_request)


@schemathesis.hook
def after_call(context, case, response):
    if response.request.headers.get(SESSION) != session.header:
        return
    if "folkmoot-next-request" in response.headers:
        session.next_request = int(response.headers["folkmoot-next-request"][0])
    if response.status_code == 410 or case.operation.label == "DELETE /v1/session":
        session.header = None


@schemathesis.check
def valid_request_is_read(context, response, case):
    """The kernel can refuse a request that matches the document, but the API must understand it."""
    if response.status_code == 400 and case.meta and case.meta.generation.mode.is_positive:
        error = response.json()["error"]
        assert error["code"] != "bad-request", error["message"]
