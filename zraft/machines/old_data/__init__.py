"""What is needed only to open the data of earlier releases.

The data of every release must open whole, and a log is replayed at the feature levels at which it was written. So this
code stays as it is, with the texts of its refusals. The archives in ``tests/compatibility`` hold it to that.

* `legacy`: the codec of classes in zraft 0.9 and 0.10. `legacy_sharing` keeps shared objects shared in its snapshots.
* `migration` gives all nodes the leader's state of a class when the exact codec replaces that one.
* `transaction_limits`: the limits of transactions at feature levels 1 and 2.

The rest cannot move here, since it is a branch within today's code, or belongs to another layer. A comment that begins
with ``Old data:`` marks each such place.

In `zraft.machines`; `feature_level` says what each level brings:

* The rules of levels 0 to 8: `state`, `failures`, `quota`, `snapshot_format`, `user.versions`, `catalog.store`, and in
  `kv`: `store`, `transactions`, `branches` and `cost_estimate`.
* Short forms in snapshots: `session_table` and `kv.keyspace`.
* Classes of 0.9 to 0.12: `schemas`, and in `replicated`: `adapter`, `interface`, the old header in `snapshots`, and
  `is_current` and `has_urls` of `codec.table.Rules`.

Elsewhere in `zraft`:

* Classes of 0.9 to 0.12: `replica.upgrades.migration`, and `names`, `details` and `extras` of `raft.types.Schema`.
* Encoded names of topics: `gateway.rest.topic_names`, and `_catalog_name` in `gateway.rest.catalog`.
* Event files: `_after_success` and `_stops` in `admin.job.history`; `client.observe.endings`.
* Pending cleanups without a job: `hooks.pending_cleanups`.
* Run directories: `_last_start` in `config.project_record`, the defaults of `config.job.job_record.JobRecord`, and the
  old comment in `cluster.run_directory`.
* APScheduler's records of 0.12: `LastRun`, and the TTL in `load`, in `contrib.job_runs`.
* A recovery by 0.11: `_is_unmarked` in `wire.sides`.
"""
