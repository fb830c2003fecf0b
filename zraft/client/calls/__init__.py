"""How a method of the client becomes a call, and how a thread or a task waits for the result.

1. `operations`: a method describes its work once. `arguments` checks user input, and `pages` reads long ranges.
2. `call`: one command or query, and the `future` of its result. `on_behalf` adds the user of a gateway.
3. `caller` runs the work in a thread. `awaiting` runs it in an asyncio task, which `mailbox` wakes.
"""
