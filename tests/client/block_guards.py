"""Locks and semaphores for tests of ``with`` blocks."""

KINDS = {
    "lock": lambda client, **options: client.lock("job", 600, **options),
    "semaphore": lambda client, **options: client.semaphore("job", 1, 600, **options),
}


def plain(guard):
    with guard as held:
        yield held


class Wrapper:
    def __init__(self, guard):
        self.guard = guard

    def __enter__(self):
        return self.guard.__enter__()

    def __exit__(self, *error):
        self.guard.__exit__(*error)


def tokens(client):
    return sorted(each.create_revision for each in client.kv.list("job/"))
