# Alerts for zraft: name this file under rule_files in prometheus.yml.
# Scrape /metrics of all gateways of a cluster as one job, with "zraft" in its name.
groups:
  - name: zraft
    rules:
      # Each gateway asks all nodes, so this also sees a host that is gone together with its gateway.
      - alert: ZraftNodeDown
        expr: max by (job, voter) (zraft_voter_up) == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.voter }} answers no gateway, or does not count for the quorum. zraft status says why, and how many failures the cluster tolerates."

      # If all hosts are lost, no gateway reports that: all scrapes fail, or service discovery drops the targets.
      - alert: ZraftTooFewMembers
        expr: >-
          avg by (job) (max by (job, voter) (zraft_voter_up)) <= 0.5
          or max by (job) (zraft_voters_spare) < 0
          or max by (job) (up{job=~".*zraft.*"}) == 0
          or (max by (job) (max_over_time(zraft_up[6h])) unless on (job) zraft_up)
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No majority of the voters is up, so nothing can be written, or no gateway answers. zraft status says what to do.

      - alert: ZraftSplitBrain
        expr: max by (job) (zraft_split_brain) == 1
        labels: {severity: critical}
        annotations:
          summary: "SPLIT BRAIN: two clusters with one id serve. zraft status has the steps that keep one."

      - alert: ZraftNodeStaysOut
        expr: zraft_stays_out == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The node of {{ $labels.instance }} stays out after a recovery. zraft status there says how it joins again."

      # "and zraft_up" leaves out servers of etcd, whose metrics have the same names.
      - alert: ZraftNoLeader
        expr: max by (job) (etcd_server_has_leader and zraft_up) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: No node knows a leader, so nothing can be written. zraft status says why.

      - alert: ZraftNodeCutOff
        expr: etcd_server_has_leader == 0 and zraft_up == 1 and on (job) etcd_server_has_leader == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "The node of {{ $labels.instance }} does not hear the leader. Check the network between the nodes."

      - alert: ZraftNodeNotHealthy
        expr: zraft_healthy == 0
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: "Event loop, disk or guard of the node of {{ $labels.instance }} are late. zraft status NODE says which."

      - alert: ZraftMetricsMissing
        expr: up{job=~".*zraft.*"} == 0 or zraft_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not answer, or its node does not answer it."

      # The term is the same on all nodes and survives restarts, unlike the counters of one node.
      - alert: ZraftFrequentElections
        expr: max by (job) (zraft_term) - min_over_time(max by (job) (zraft_term)[15m:1m]) >= 4
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} elections within 15 minutes. zraft leaders says why each leader ended."

      - alert: ZraftNodesDiffer
        expr: max by (job) (zraft_machines_differing) > 0
        labels: {severity: critical}
        annotations:
          summary: Replicas have diverged. zraft status names them, and the fix.

      - alert: ZraftStoreNearlyFull
        expr: max by (job) (zraft_store_nearly_full) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The store has 80 % of its quota. Delete keys, or raise the quota.

      - alert: ZraftStoreFull
        expr: max by (job) (zraft_store_size_bytes / zraft_store_quota_bytes) > 0.95
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: The store has over 95 % of its quota; at 100 %, writes are refused. Delete keys, or raise the quota.

      - alert: ZraftSlowDisk
        expr: histogram_quantile(0.99, rate(etcd_disk_wal_fsync_duration_seconds_bucket[5m])) > 0.5 and zraft_up
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The node of {{ $labels.instance }} often takes over half a second to write to its log."

      - alert: ZraftSnapshotsFail
        expr: sum without (outcome) (increase(zraft_snapshots_total{outcome="failed"}[30m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "The node of {{ $labels.instance }} could not write a snapshot. Its log says why."

      - alert: ZraftCertificateExpires
        expr: min without (option) (zraft_certificate_expiry_timestamp_seconds) - time() < 14 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "A certificate of the gateway {{ $labels.instance }} expires within 14 days. Its log says which."

      # A node keeps the outcome of its last run, also when another one leads.
      - alert: ZraftLeaderScriptFails
        expr: zraft_leader_script_failed == 1 and etcd_server_is_leader == 1 unless on (job) zraft_job_stopped == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The job fails at the node of {{ $labels.instance }}. zraft status shows what it has printed."

      # The reason is looked up, and is no label of the alert: a changing reason would restart the wait.
      - alert: ZraftServiceFails
        expr: max by (job) (zraft_service_failing) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'FAILING: {{ with printf "zraft_service_failing{job=%q} == 1" $labels.job | query }}{{ . | first | label "reason" }}{{ end }}. zraft status says what to do.'

      - alert: ZraftServiceNotReady
        expr: max by (job) (zraft_service_degraded) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: 'DEGRADED: {{ with printf "zraft_service_degraded{job=%q} == 1" $labels.job | query }}{{ . | first | label "reason" }}{{ end }}. zraft status says what to do.'

      - alert: ZraftNodeUnfit
        expr: max by (job, voter) (zraft_voter_unfit) == 1 unless max by (job, voter) (zraft_voter_drained) == 1 unless on (job) zraft_job_stopped == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.voter }} is not ready to run the job: {{ with printf "zraft_voter_unfit{job=%q,voter=%q} == 1" $labels.job $labels.voter | query }}{{ . | first | label "reason" }}{{ end }}.'

      - alert: ZraftJobStopped
        expr: max by (job) (zraft_job_stopped_seconds) >= 3600
        labels: {severity: warning}
        annotations:
          summary: The job has been stopped for over an hour. zraft status has the reason, and zraft job start ends the stop.
