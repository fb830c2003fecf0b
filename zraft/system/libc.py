"""Functions of the C library that Python does not offer. A Python that was built without `ctypes` has none of them."""

_library: object
try:
    import ctypes

    _library = ctypes.CDLL(None)
except ImportError, OSError:
    _library = None
_PR_GET_CHILD_SUBREAPER = 37
_ATTRIBUTES_LONGS = 32
"""More room than a pthread_attr_t takes on any system."""


def call(name: str, *arguments: object) -> int:
    """Return the result of a function; -1, as for any other failure, if the library lacks it."""
    function = getattr(_library, name, None)
    return -1 if function is None else int(function(*arguments))


def prctl(option: int, argument: int) -> bool:
    """Set an option of this process, as in prctl(2) of Linux; return whether that has worked."""
    return _library is not None and call("prctl", option, *map(ctypes.c_ulong, (argument, 0, 0, 0))) == 0


def has_subreapers() -> bool:
    """Return whether a process can become a subreaper here, without making this one a subreaper."""
    return _library is not None and call("prctl", _PR_GET_CHILD_SUBREAPER, ctypes.byref(ctypes.c_int())) == 0


def lock_page() -> bool:
    """Lock one page of memory; return whether that has worked."""
    return _library is not None and call("mlock", ctypes.create_string_buffer(1), ctypes.c_size_t(1)) == 0


def set_stack_bytes(size: int) -> None:
    """Set the stack size of future threads, also those of C libraries, where pthread_setattr_default_np(3) exists."""
    if _library is None:
        return
    attributes = (ctypes.c_long * _ATTRIBUTES_LONGS)()
    if call("pthread_attr_init", attributes) == 0:
        call("pthread_attr_setstacksize", attributes, ctypes.c_size_t(size))
        call("pthread_setattr_default_np", attributes)
        call("pthread_attr_destroy", attributes)
