"""The live page: its files, its stream of events, and the routes that only the page uses.

* `page` serves the static files.
* `live` streams the state of the cluster to all open pages. `scene` turns that state into JSON, and `job_card` adds the
  job's command and output.
* `data_view` has the routes that the page polls. Their data comes from `key_list`, `lock_list` and `write_rate`.
  `shown_text` escapes what cannot be shown of keys and values.
* `faults` has the routes of the buttons for fault injection.
"""
