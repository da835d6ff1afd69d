"""The exceptions. Their codes are those of the command line and of the HTTP API."""

from __future__ import annotations

from collections.abc import Iterable

from folkmoot import codes

__all__ = [
    "AccessDenied",
    "BadVersion",
    "Compacted",
    "ConfigurationError",
    "FolkmootError",
    "Forked",
    "GrantLost",
    "GuardFailed",
    "Held",
    "MemberInUse",
    "MemberLeft",
    "NoNode",
    "NoParent",
    "NodeExists",
    "NotEmpty",
    "NotHeld",
    "NotOwner",
    "OutcomeUnknown",
    "Refused",
    "Rejected",
    "SessionEnded",
    "Stopped",
    "TooFewReplicas",
    "TransactionRefused",
    "Unanswered",
    "Unavailable",
    "WaitEnded",
    "WatchEnded",
]


class FolkmootError(Exception):
    """The base of all errors. Programs can rely on `code`, but not on the message."""

    code: str = ""
    """A constant of `folkmoot.codes`, such as `no-node`, or the code of a plugin."""
    outcome_unknown: bool = False
    """Whether the request may have taken effect. If so, read the state before you repeat it."""
    retryable: bool = False
    """Whether the same request can succeed later, and is safe to repeat."""
    details: dict[str, str]
    """The facts that a plugin has added to its rejection."""

    def __init__(self, message: str = "") -> None:
        super().__init__(message)
        self.details = {}


class ConfigurationError(FolkmootError):
    """An argument of `connect`, a variable or a file is invalid or missing."""

    code = codes.CONFIGURATION


class Unavailable(FolkmootError):
    """No server or no leader has answered. The request had no effect."""

    code = codes.NO_ANSWER
    retryable = True


class OutcomeUnknown(FolkmootError):
    """The request may have taken effect, but no usable reply has arrived."""

    code = codes.OUTCOME_UNKNOWN
    outcome_unknown = True


class SessionEnded(FolkmootError):
    """The session was closed or has expired: connect again."""

    code = codes.SESSION_ENDED


class Forked(SessionEnded):
    """The object belongs to the parent process: connect again in the child."""


class GrantLost(FolkmootError):
    """A grant ended before its release. Its work may have overlapped with the next holder's."""

    code = codes.GRANT_LOST


class WatchEnded(FolkmootError):
    """The watch was too slow, or one too many."""

    code = codes.WATCH_ENDED


class Compacted(WatchEnded):
    """The events are no longer available: watch again, with a snapshot."""

    code = codes.COMPACTED


class MemberLeft(FolkmootError):
    """The member has left its group."""

    code = codes.MEMBER_LEFT


class NotOwner(FolkmootError):
    """The member no longer owns the partition. Do not acknowledge the write."""

    code = codes.NOT_OWNER


class TooFewReplicas(FolkmootError):
    """The partition would have fewer ready replicas than it needs. Do not acknowledge the write."""

    code = codes.TOO_FEW_REPLICAS
    retryable = True


class WaitEnded(FolkmootError, TimeoutError):
    """The call still waited at the end of its `timeout`, and was cancelled."""

    code = codes.WAIT_ENDED


class Held(WaitEnded):
    """Nothing was granted within the `timeout`."""

    code = codes.HELD


class Unanswered(Held, Unavailable):
    """No server has answered within the `timeout`, so the grant may be free. Try again."""


class Stopped(FolkmootError):
    """A service must stop, which has ended this wait of its work. Let it pass."""

    code = codes.WAIT_ENDED


class Refused(FolkmootError):
    """The request was refused, and had no effect. Only common codes have subclasses."""


class Rejected(Refused):
    """A plugin has rejected the call, with a `code` and `details` of its own."""


class AccessDenied(Refused):
    """The identity lacks the right that the message names."""

    code = codes.ACCESS_DENIED


class NoNode(Refused):
    """The node does not exist."""

    code = codes.NO_NODE


class NodeExists(Refused):
    """The node already exists."""

    code = codes.NODE_EXISTS


class NoParent(Refused):
    """The parent of the new node does not exist."""

    code = codes.NO_PARENT


class NotEmpty(Refused):
    """The node has children."""

    code = codes.NOT_EMPTY


class BadVersion(Refused):
    """The node has another version than the expected one."""

    code = codes.BAD_VERSION


class GuardFailed(Refused):
    """The grant of a guard has ended: stop its work."""

    code = codes.GUARD_FAILED


class NotHeld(Refused):
    """The program has already released or closed this object."""

    code = codes.NOT_HELD


class MemberInUse(Refused):
    """Another session is the member with this id."""

    code = codes.MEMBER_IN_USE


class TransactionRefused(Refused):
    """One operation of a transaction was refused, so none took effect."""

    code = codes.MULTI_REFUSED

    @property
    def index(self) -> int:
        """The position of the refused operation, from 0. It continues after `otherwise`."""
        return int(self.details["index"])

    @property
    def reason(self) -> str:
        """The code of its refusal, such as `bad-version`."""
        return self.details["code"]


_BY_NAME: dict[str, type[FolkmootError]] = {name: globals()[name] for name in __all__}
_BY_CODE = {kind.code: kind for kind in _BY_NAME.values() if vars(kind).get("code")} | {
    codes.NO_SERVER_REACHABLE: Unavailable,
    codes.WAIT_ENDED: WaitEnded,
    codes.NO_LEADER: Unavailable,
    codes.BAD_REPLY: OutcomeUnknown,
}


def _create(
    name: str,
    code: str,
    message: str,
    outcome_unknown: bool,
    retryable: bool,
    details: Iterable[tuple[str, str]],
) -> FolkmootError:
    """Creates an exception for the native module."""
    # A plugin can choose any code, which then need not have the usual meaning.
    by_code = name == "Refused" or code == AccessDenied.code
    error = (_BY_CODE.get(code, Refused) if by_code else _BY_NAME[name])(message)
    error.code, error.outcome_unknown, error.retryable = code, outcome_unknown, retryable
    error.details = dict(details)
    return error
