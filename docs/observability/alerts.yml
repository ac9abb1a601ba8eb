# Alert rules for Prometheus. The limits are starting points: adjust them to the normal values of your system.
groups:
  - name: holdfast
    rules:
      - alert: HoldfastStoreGone
        expr: etcd_server_has_leader == 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: the store behind the server does not answer"
          description: Clients of this server cannot acquire or renew locks, and holders stop at their deadlines.

      - alert: HoldfastAlarm
        expr: holdfast_alarm == 1
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }}: alarm {{ $labels.alarm }}"
          description: With no-space, puts and grants are refused while renewals and releases go on. With corrupt, restore a backup.

      - alert: HoldfastGuardRejects
        expr: sum by (guard) (increase(holdfast_guard_rejected_total[10m])) > 10
        labels:
          severity: warning
        annotations:
          summary: "guards of kind {{ $labels.guard }} refused {{ $value | humanize }} operations in ten minutes"
          description: The data is safe, but processes go on working after they have lost their locks. Look for long pauses and for TTLs that are too short.

      - alert: HoldfastDeadlock
        expr: max by (job) (holdfast_findings{kind="deadlock"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: processes wait for each other's locks"
          description: The console and holdfast doctor name the locks and their holders.

      - alert: HoldfastEffectInDoubt
        expr: max by (job) (holdfast_findings{kind=~"effect-in-doubt|late-response|unfinished-effect"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: a call to the outside needs a decision"
          description: Ask its provider what has happened, and resolve it in the console or with holdfast effects.

      - alert: HoldfastJobFailed
        expr: max by (job) (holdfast_findings{kind="failed-job"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }}: a job has used up its retries"
          description: The console and holdfast jobs show its last error, and can retry all failed jobs of its name.

      - alert: HoldfastJobStalled
        expr: max by (job) (holdfast_findings{kind=~"stalled-job|in-doubt-job|no-worker"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: a job makes no progress"
          description: It hangs, or no worker defines its name. The console and holdfast jobs name it.

      - alert: HoldfastFindingsUnread
        expr: max by (job) (holdfast_findings{kind="unread"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }}: the backend or a database cannot be read completely"
          description: Alerts on deadlocks, jobs and effects may be missing. The console and holdfast doctor say why.

      - alert: HoldfastGrantsLost
        expr: sum by (instance) (increase(holdfast_lost_total[10m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} lost {{ $value | humanize }} grants in ten minutes"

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
          summary: "{{ $labels.instance }}: more than one lease a second expires"
          description: Holders end without releasing, or cannot renew in time.

      - alert: HoldfastRenewalsLate
        expr: sum by (instance) (rate(holdfast_renew_late_total[10m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: renewals come with less than a third of the TTL left"
          description: Leases may expire soon. Look for late event loops, here and at the clients.

      - alert: HoldfastEventLoopLate
        expr: holdfast_eventloop_lag_seconds{quantile="0.99"} > 0.25
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: the event loop runs {{ $value | humanizeDuration }} late"

      - alert: HoldfastCommitsSlow
        expr: histogram_quantile(0.99, sum by (instance, le) (rate(holdfast_store_commit_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: commits take {{ $value | humanizeDuration }}"
          description: The disk syncs slowly, or other programs use it heavily.

      - alert: HoldfastWatchBehind
        expr: holdfast_watch_lag_revisions > 10000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: a watch is {{ $value | humanize }} revisions behind"
          description: A client does not read its watch. The watch ends with an error when its revision is compacted.

      - alert: HoldfastLeaderChanges
        expr: increase(etcd_server_leader_changes_seen_total[1h]) > 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} saw {{ $value | humanize }} changes of leader in an hour"

      - alert: HoldfastCallsFail
        expr: sum by (instance, grpc_code) (rate(grpc_server_handled_total{grpc_code=~"Internal|DataLoss|Unavailable"}[5m])) > 0.1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: calls fail with {{ $labels.grpc_code }}"

      - alert: HoldfastDescriptorsRunOut
        expr: process_open_fds{job=~"holdfast.*"} > 50000
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} descriptors open"
