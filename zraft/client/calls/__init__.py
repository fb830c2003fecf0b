"""How a method of the client becomes a call, and how a thread or a task waits for the result.

* `operations` defines the terms: a method describes its work once, and gets a blocking, a future and an asyncio form.
* `arguments` checks the arguments of calls to a user's state machine.
* `pages` reads a long range of keys in several queries.
* `call` has one command or query, which is also the `future` of its result.
* `submitted` keeps track of the writes whose futures the program has, until their client ends.
* `on_behalf` adds the user of a gateway to a call.
* `caller` runs the work in a thread.
* `awaiting` runs it in an asyncio task, which `mailbox` wakes.
"""
