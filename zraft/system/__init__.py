"""The one place that knows the operating system. It uses only the standard library, so that the guard can load it.

All other code calls only what POSIX offers and CPython has on both Linux and macOS. Where Linux has something better, a
function here tries that call, and does without it if it is missing or refused. Nothing asks for the name or the version
of the system: builds of Python and sandboxes differ too much.

==============  ====================================  ==========================================================
module          what                                  without the calls of Linux
==============  ====================================  ==========================================================
`clock`         a clock that counts a suspend         CLOCK_MONOTONIC, which counts it on macOS
`timer`         a timer on that clock                 short timeouts of `poll`
`descriptors`   wake a loop, wait for a descriptor    the same: pipes and `poll`
`execute`       start a user's command                it gets the LC_CTYPE that Python may have set
`links`         keep a run in its release             the same
`exits`         learn that a child has ended          the same: a thread that waits
`parent`        end with the parent                   a thread that looks
`host`          forks and handlers of a program       the same
`call_record`   memory shared with a child            a temporary file
`family`        list and signal descendants           process groups; a process can leave its group
`process_tree`  stop a command and its descendants    the same, within the limits of `family`
`signal_queue`  wait for signals                      the same, but their origin is unknown
`terminal`      give a process group the terminal     the same
`disk`          write and sync files                  F_FULLFSYNC on macOS, else `fsync`
`file_lock`      lock files                            the same: `flock`
`modes`         whether files can be private          the same
`socket_paths`   a private place for sockets           the same
`resources`     limits, memory and priority           children keep a raised limit; the use of memory is unknown
`ports`         listen, find who listens on a port    a port in use names no cluster
`peer_accounts`  the account of a local client        ``lsof``, which sees other accounts only for root
`traffic`       the bytes in flight on a connection   unknown; a slow network counts as a silent node
`neighbours`    ask for an IP address, announce it    none: a floating IP is refused
`procfs`        what ``/proc`` says of processes      unknown
`identity`      prove that a process has ended        no proof
`run_queue`     the time spent waiting for a CPU      always 0
`libc`          C functions that Python lacks         a missing function fails like any other call
`journal`       log lines for systemd's journal       never used
`threads`       inspect the stacks of threads         the same
`own_threads`    tell zraft's threads from others      the same
==============  ====================================  ==========================================================
"""
