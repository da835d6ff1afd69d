"""The typed errors that a plugin returns to its callers."""


class Rejection(Exception):
    """A refusal of a request. The caller gets it, and all writes of the call are undone.

    Programs check `code`, which is in kebab-case, such as `held`. `details` are further facts.
    """

    def __init__(self, code: str, message: str, /, **details: object) -> None:
        super().__init__(code, message)
        self.code = code
        self.message = message
        self.details = {name: str(value) for name, value in details.items()}

    def __str__(self) -> str:
        return f"{self.code}: {self.message}"


class TreeError(Rejection):
    """A failed operation on the tree or on a timer. It had no effect, so the call can continue."""


class HostError(Rejection):
    """A failed use of a capability, such as `not-granted`. The call can continue."""


_TREE_ERRORS = {
    "bad-path": "is not a valid path",
    "no-node": "does not exist",
    "node-exists": "already exists",
    "no-parent": "has no parent: create that first, with `ensure`",
    "not-empty": "has children",
    "ephemeral-parent": "is below an ephemeral node, which cannot have children",
    "owner-session-closed": "cannot belong to a session that has ended",
    "bad-value": "has a value of another type",
    "too-large": "exceeds a limit",
}


def tree_error(code: str, path: str, reason: object = None) -> TreeError:
    """Creates the error of an operation on a node."""
    message = f"{path!r} {_TREE_ERRORS.get(code, 'cannot be used')}"
    return TreeError(code, message if reason is None else f"{message}: {reason}")


def with_traceback(error: Exception) -> str:
    """Returns an exception with its traceback. The module `traceback` would need files."""
    text, at = f"{type(error).__name__}: {error}", error.__traceback__
    while at:
        code = at.tb_frame.f_code
        text += f"\n  {code.co_name}, line {at.tb_lineno} of {code.co_filename.rpartition('/')[2]}"
        at = at.tb_next
    return text
