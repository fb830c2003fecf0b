"""What a node measures and tells about itself. Raft and the script lease depend on nothing here.

`logsinks`, `debuglog` and `failurelog` write the log; `eventfile` records events; `servicemanager` notifies systemd.
`counters`, `turntimes`, `synctimes`, `memory`, `slowhost`, `slowcalls` and `slowqueries` notice what is slow or large.
"""
