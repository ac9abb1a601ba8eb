# Prometheus alert rules. The thresholds are starting points, so adjust them to what's normal for your system.
groups:
  - name: holdfast
    rules:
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

      - alert: HoldfastRenewalsLate
        expr: sum by (instance) (rate(holdfast_renew_late_total[10m])) > 0.1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }}: renewals are arriving with less than a third of the TTL left"
          description: "Leases are close to expiring. Check for event loop delays on this instance, and for a slow lock backend."
