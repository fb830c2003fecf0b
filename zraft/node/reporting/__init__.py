"""What a node measures and tells about itself. Raft and the script lease depend on nothing here.

`log_sinks`, `debug_log` and `failure_log` write the log; `event_file` records events; `service_manager` notifies
systemd. `counters`, `turn_times`, `sync_times`, `memory`, `slow_host`, `slow_calls` and `slow_queries` notice what is
slow or large.
"""
