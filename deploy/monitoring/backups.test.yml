# Unit tests: `promtool test rules backups.test.yml`
rule_files:
  - recording.rules.yml
  - alerts.rules.yml

evaluation_interval: 1m

tests:
  - name: an hourly backup is missing until a new leader writes it
    interval: 1m
    input_series:
      # The leader writes the backup of minute 60, but not that of minute 120.
      - {series: 'muster_backup_due_timestamp_seconds{job="muster",instance="a"}', values: 3600x60 7200x180}
      # A follower keeps the value of its start, until it becomes the leader.
      - {series: 'muster_backup_due_timestamp_seconds{job="muster",instance="b"}', values: 0x199 14400x41}
    alert_rule_test:
      - {alertname: MusterBackupMissing, eval_time: 110m}
      - {alertname: MusterBackupMissing, eval_time: 155m}
      - alertname: MusterBackupMissing
        eval_time: 165m
        exp_alerts:
          - exp_labels: {job: muster, severity: warning}
            exp_annotations:
              summary: A scheduled backup is missing
              description: The backup of muster that was due 45m 0s ago has not been written and verified.
              runbook_url: https://git.example/muster/docs/runbooks.md#musterbackupmissing
      - {alertname: MusterBackupMissing, eval_time: 205m}

  - name: repeated failures are reported, a single one is not
    interval: 1m
    input_series:
      - {series: 'muster_backup_failures_total{job="muster",instance="a",operation="backup"}', values: 0x9 1x30 1+1x30}
      - {series: 'muster_backup_failures_total{job="muster",instance="a",operation="retention"}', values: 0x59 1x10}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="MusterBackupFailing"}', eval_time: 15m, exp_samples: []}
      - expr: count by (operation) (ALERTS{alertname="MusterBackupFailing",alertstate="firing"})
        eval_time: 65m
        exp_samples:
          - {labels: '{operation="backup"}', value: 1}
          - {labels: '{operation="retention"}', value: 1}
