# Prometheus alerting rules. Each summary suggests a first check; see docs/reference/warnings.md for the fixes.
groups:
  - name: meshkv
    rules:
      - alert: MeshkvDown
        expr: (up{job="meshkv"} unless on (job, instance) last_over_time(meshkv_disposable[1d]) == 1) == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is down: check its service log"
      - alert: MeshkvNotReady
        expr: meshkv_ready == 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} is not ready: its /readyz?verbose shows what it is waiting for"
      - alert: MeshkvNoQuorum
        expr: max by (job, group) (meshkv_raft_quorum) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "Raft group {{ $labels.group }} has no quorum: its strong keyspaces reject writes until a majority of its voters is running"
      - alert: MeshkvQuorumLost # also fires if no replica of the group is left to report meshkv_raft_quorum
        expr: max by (job) (meshkv_failure_tolerance) < 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "A Raft group has lost most of its voters: meshkv doctor names them, and says how to recover"
      - alert: MeshkvNoFailureTolerance # remove this rule if you run fewer than three servers on purpose
        expr: max by (job) (meshkv_failure_tolerance) == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Strong keyspaces will not survive the loss of another server: meshkv status says why"
      - alert: MeshkvVoterProblems
        expr: min by (job) (meshkv_health_problems) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Voters are missing, behind or badly spread over zones: meshkv doctor lists them"
      - alert: MeshkvManyElections
        expr: max by (job, group) (increase(meshkv_raft_elections_total[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: "The leader of {{ $labels.group }} changes often: check for slow disks, slow links or CPU starvation"
      - alert: MeshkvWarnings
        expr: meshkv_warnings > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has warnings: run meshkv status on it to see them, with suggested actions"
      - alert: MeshkvMemberFailed
        expr: max by (job) (meshkv_members{status="failed"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} members have failed: meshkv members lists them"
      - alert: MeshkvSlowDisk
        expr: meshkv_store_lag_seconds > 5
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has changes that are not on disk after 5 s: its disk is slow, full or failing"
      - alert: MeshkvLag
        expr: max by (job, instance, keyspace) (meshkv_origin_lag_p99_seconds) > 10
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "High replication lag for {{ $labels.keyspace }} on {{ $labels.instance }}: run meshkv doctor on it to find the cause"
      - alert: MeshkvCertificateExpires
        expr: min by (job, instance, kind) (meshkv_certificate_expires_seconds) < 30 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The certificate ({{ $labels.kind }}) of {{ $labels.instance }} expires within 30 days and was not renewed: check that the node can reach a server"
