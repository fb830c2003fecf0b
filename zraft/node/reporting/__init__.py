"""What a node measures and reports about itself. Raft and the script lease depend on nothing here.

* `log_sinks`: writes the text log. `debug_log` adds the lines of level DEBUG, and `failure_log` the exceptions of state
  machines. `log_tail` reads the earlier output of hooks back.
* `event_file`: records events, and answers queries about them.
* `service_manager`: notifies systemd.
* `counters`: the metrics. `turn_times` times the event loop, and `sync_times` the disk.
* `memory`, `slow_host`: warn of too little memory or CPU time.
* `slow_calls`: reports slow calls of users' state machines. `slow_queries` refuses the slowest queries for a while.
"""
