hooks:
  leader: {run: /etc/zraft-redis/leader, mode: service}
  follower: {run: /etc/zraft-redis/follower, timeout_ms: 3000, on_failure: retry} # A hung Redis must not block the failover.
  check: {run: /etc/zraft-redis/check, required: true, interval_ms: 3000, timeout_ms: 2900, rise: 1, fall: 2, start_period_ms: 60000}
  grace_ms: 1500 # The leader script needs up to 1 s to demote Redis.
  stop_grace_ms: 60000 # At a planned stop, it then waits for the replica.
