"""Code that several commands share: options, the choice of a cluster, checks and output.

No command imports another command, so whatever two of them need belongs here. Nothing here imports a command.

* Options: `options` has the general ones, `durations` parses lengths of time, and `job_options` defines a job.
  `host_options` is for ``init`` and ``join``, `gateway_options` for a gateway, and `terms` for lists of terms.
* Help and usage errors: `usage` makes them the same with every version of typer, `option_groups` has the headings of
  options, `aliases` the other names of commands, and `mistakes` suggests what to type instead.
* The manual: `manual_page` renders a page, `manual_search` finds sections, and `pager` shows a long text.
* The choice of a cluster: `target` loads its configuration, `nearby` finds others that the user may mean, and `awaited`
  waits for one that does not exist yet.
* Checks: `requirements` checks the host, and `removal` checks that members can be removed safely.
* The user's commands: `command_words` finds one in the line, `locked_run` runs one under a lock, and `watch_command`
  runs one after each change.
* Output: `streams` sets up the standard streams, `terminal` has tables and colours, `history_table` fits a long table
  to the terminal, `fields` aligns labelled lines, `width` measures text, and `screen` draws on the whole terminal.
* Wording: `status_text` for the status of nodes, `event_text` for events, `hook_words` for runs of hooks,
  `token_text` for join tokens, and `dropped_keys` for the client keys that must be renewed.
* Files: `recording` writes and replays recordings of the monitor, and `units` has the parts of a systemd unit that
  depend on the job.
* `unconverted`: parameters that need no pydantic, so that short commands start sooner.
"""
