"""The socket of one connection, in memory."""

import asyncio


class Socket(asyncio.Transport):
    """Gives all that is written to `deliver`. `unsent` is what the kernel would not have taken."""

    def __init__(self, protocol, deliver=lambda data: None):
        super().__init__({"sockname": ("127.0.0.1", 2379)})
        self._protocol, self._deliver = protocol, deliver
        self.unsent, self.is_closed = 0, False
        protocol.connection_made(self)

    def write(self, data):
        self._deliver(bytes(data))

    def get_write_buffer_size(self):
        return self.unsent

    def pause_reading(self):
        pass

    def resume_reading(self):
        pass

    def is_closing(self):
        return self.is_closed

    def close(self):
        if not self.is_closed:
            self.is_closed = True
            asyncio.get_running_loop().call_soon(self._protocol.connection_lost, None)

    abort = close
