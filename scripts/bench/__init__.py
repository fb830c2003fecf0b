"""The benchmarks.

The tables of ``zraft help speed`` come from these commands. Each script's docstring has its method::

    scripts/bench/failover.py etcd
    scripts/bench/failover.py supervisord --runs 3
    scripts/bench/failover.py jobs --runs 3
    scripts/bench/failover.py power-off --runs 3
    scripts/bench/failover.py tuning
    scripts/soak tests/promises/test_promises_redis.py
    scripts/bench/failover.py keepalived --runs 3
    scripts/bench/interfaces.py --seconds 0.35
    scripts/bench/bench.py --against etcd --failovers 0 --rounds 3 --seconds 1 put:1 get:1 put:64 get:64
    scripts/bench/bench_class.py --rounds 5 --seconds 3

Further figures come from tests, here on Python 3.11 and two cores of an AMD EPYC:

* ``scripts/soak -k heaviest``: beside the heaviest requests, heartbeats wait 100 to 250 ms.
* ``scripts/soak -k hosts_slow``: at 1 Mbit/s and 200 ms, a value of 1 MiB takes 10 s to put, 19 s to replicate, and
  12 s to catch up.
* ``scripts/soak -k long_packets_are_lost``: if the leader's large packets are dropped, as with a wrong MTU, the leader
  is replaced, and a put of a large value takes 3.3 s.
* ``ZRAFT_SOAK=1 scripts/test -s tests/gateway/test_gateway_databrowser.py``: with 100,000 keys, a page of the gateway's
  list takes 3 to 4 ms in the nodes, and 50 ms in Chromium.
"""
