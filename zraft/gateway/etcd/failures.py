"""etcd's errors. Clients tell them apart by their texts, so these are etcd's, letter by letter."""

from enum import IntEnum

from zraft import errors


class Code(IntEnum):
    """The status codes of gRPC that the gateway uses."""

    UNKNOWN = 2
    INVALID_ARGUMENT = 3
    DEADLINE_EXCEEDED = 4
    NOT_FOUND = 5
    PERMISSION_DENIED = 7
    RESOURCE_EXHAUSTED = 8
    FAILED_PRECONDITION = 9
    OUT_OF_RANGE = 11
    UNIMPLEMENTED = 12
    INTERNAL = 13
    UNAVAILABLE = 14
    DATA_LOSS = 15
    UNAUTHENTICATED = 16


class Failure(Exception):
    """The end of a call with a status of gRPC."""

    def __init__(self, code: Code, message: str) -> None:
        super().__init__(message)
        self.code = code
        self.message = message


def refusal(code: Code, text: str) -> Failure:
    """Return one of the errors that etcd's clients know."""
    return Failure(code, f"etcdserver: {text}")


def unimplemented(instead: str) -> Failure:
    """Return the error for what zraft does in another way."""
    return Failure(Code.UNIMPLEMENTED, f"unimplemented in zraft: {instead}")


def no_leader() -> Failure:
    """Return the error that makes clients switch to another member."""
    return refusal(Code.UNAVAILABLE, "no leader")


def denied() -> Failure:
    """Return the error for a user who lacks the right."""
    return refusal(Code.PERMISSION_DENIED, "permission denied")


def too_many() -> Failure:
    """Return the error for a call beyond the limits of the gateway."""
    return refusal(Code.RESOURCE_EXHAUSTED, "too many requests")


_TIMED_OUT = Code.UNAVAILABLE, "request timed out"
"""This is also used if the outcome is unknown. That is safe, because clients retry only reads after it."""
_OF_ETCD: dict[type[errors.ZraftError], tuple[Code, str]] = {
    errors.Compacted: (Code.OUT_OF_RANGE, "mvcc: required revision has been compacted"),
    errors.FutureRevision: (Code.OUT_OF_RANGE, "mvcc: required revision is a future revision"),
    errors.LeaseNotFound: (Code.NOT_FOUND, "requested lease not found"),
    errors.LeaseExists: (Code.FAILED_PRECONDITION, "lease already exists"),
    errors.KeyNotFound: (Code.INVALID_ARGUMENT, "key not found"),
    errors.EmptyKey: (Code.INVALID_ARGUMENT, "key is not provided"),
    errors.DuplicateKey: (Code.INVALID_ARGUMENT, "duplicate key given in txn request"),
    errors.TooManyOperations: (Code.INVALID_ARGUMENT, "too many operations in txn request"),
    errors.StoreFull: (Code.RESOURCE_EXHAUSTED, "mvcc: database space exceeded"),
    errors.AccessDenied: (Code.PERMISSION_DENIED, "permission denied"),
    errors.Unavailable: _TIMED_OUT,
    errors.OutcomeUnknown: _TIMED_OUT,
    errors.SessionExpired: _TIMED_OUT,
}
_WITH_OWN_TEXT: dict[type[errors.ZraftError], Code] = {
    errors.InvalidRequest: Code.INVALID_ARGUMENT,
    errors.ClusterReplaced: Code.UNAVAILABLE,
    errors.KeyRefused: Code.UNAVAILABLE,
    errors.ProtocolError: Code.UNAVAILABLE,
}


def failure_of(error: errors.ZraftError) -> Failure:
    """Convert an error of the cluster to etcd's error for it. Where etcd has none, keep zraft's text."""
    for kind in type(error).__mro__:
        if kind in _OF_ETCD:
            return refusal(*_OF_ETCD[kind])
        if kind in _WITH_OWN_TEXT:
            return Failure(_WITH_OWN_TEXT[kind], f"zraft: {error}")
    return Failure(Code.UNKNOWN, f"zraft: {error}")
