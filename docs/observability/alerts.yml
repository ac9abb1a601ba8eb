# Prometheus alert rules. The thresholds are starting points, so adjust them to what's normal for your system.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastStoreGone
        expr: etcd_server_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the server's store isn't responding"
          description: "This server's clients can't acquire or renew locks, so holders will stop when their leases run out."

      - alert: HoldfastAlarm
        expr: holdfast_alarm == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: alarm {{ $labels.alarm }}"
          description: "With no-space, new writes and locks are rejected, but renewals and releases still work. With corrupt, restore a backup."

      - alert: HoldfastGuardRejects
        expr: sum by (guard) (increase(holdfast_guard_rejected_total[10m])) > 10
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.guard }} guards rejected {{ $value | humanize }} operations in ten minutes"
          description: "Your data is safe, but processes are still writing after losing their locks. Look for long pauses, or TTLs that are too short."

      - alert: HoldfastDeadlock
        expr: max by (job) (holdfast_findings{kind="deadlock"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: processes are waiting for each other's locks"
          description: "Open the console or run holdfast doctor to see the locks and their holders."

      - alert: HoldfastEffectInDoubt
        expr: max by (job) (holdfast_findings{kind=~"effect-in-doubt|late-response|unfinished-effect"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: an external API call needs manual intervention"
          description: "Check with the provider to see what happened, and then resolve the effect in the console or with holdfast effects."

      - alert: HoldfastJobFailed
        expr: max by (job) (holdfast_findings{kind="failed-job"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: a job has used up its retries"
          description: "Use the console or holdfast jobs to see its last error, and to retry the failed jobs of that type."

      - alert: HoldfastJobStalled
        expr: max by (job) (holdfast_findings{kind=~"stalled-job|in-doubt-job|no-worker"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: a job isn't making progress"
          description: "Either its handler is hanging, or no worker defines its job type. Use the console or holdfast jobs to find it."

      - alert: HoldfastFindingsUnread
        expr: max by (job) (holdfast_findings{kind="unread"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: the lock backend or a database can't be fully read"
          description: "Alerts for deadlocks, jobs, and effects may be missing. Open the console or run holdfast doctor to see why."

      - alert: HoldfastGrantsLost
        expr: sum by (instance) (increase(holdfast_lost_total[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lost {{ $value | humanize }} locks in ten minutes"

      - alert: HoldfastScheduleLate
        expr: max by (schedule) (holdfast_stored_schedule_state{state="late"}) == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "the schedule {{ $labels.schedule }} is late"
          description: A run is due, and no process has started it.

      - alert: HoldfastScheduledRunsFail
        expr: sum by (schedule) (increase(holdfast_schedule_runs_total{result="failed"}[1h])) > 0
        labels:
          severity: warning
        annotations:
          summary: "the schedule {{ $labels.schedule }} failed {{ $value | humanize }} times in an hour"
          description: "holdfast cron ls shows the result of its last run."

      - alert: HoldfastLeasesExpire
        expr: sum by (instance) (rate(holdfast_lease_expired_total[10m])) > 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: more than one lease is expiring per second"
          description: "Holders are exiting without releasing their locks, or they can't renew in time."

      - alert: HoldfastRenewalsLate
        expr: sum by (instance) (rate(holdfast_renew_late_total[10m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: renewals are arriving with less than a third of the TTL left"
          description: "Leases are close to expiring. Check for event loop delays on this instance and its clients."

      - alert: HoldfastEventLoopLate
        expr: holdfast_eventloop_lag_seconds{quantile="0.99"} > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the event loop is lagging by {{ $value | humanizeDuration }}"

      - alert: HoldfastCommitsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(holdfast_store_commit_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: commits take {{ $value | humanizeDuration }}"
          description: "Disk syncs are slow. Check whether other programs are using the disk heavily."

      - alert: HoldfastWatchBehind
        expr: holdfast_watch_lag_revisions > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: a watch is {{ $value | humanize }} revisions behind"
          description: "A client isn't reading from its watch. The watch will fail once its revision is compacted."

      - alert: HoldfastLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} leader changes in an hour"

      - alert: HoldfastCallsFail
        expr: sum by (instance, grpc_code) (rate(grpc_server_handled_total{grpc_code=~"Internal|DataLoss|Unavailable"}[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: calls are failing with {{ $labels.grpc_code }}"

      - alert: HoldfastDescriptorsRunOut
        expr: process_open_fds{job=~"holdfast.*"} > 50000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} open file descriptors"
