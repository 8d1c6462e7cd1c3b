# Unit tests: `promtool test rules notifications.test.yml`
rule_files:
  - recording.rules.yml
  - alerts.rules.yml

evaluation_interval: 1m

tests:
  - name: the alert lasts as long as notifications wait, also without attempts
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x130}
      - {series: 'muster_notification_queue{job="muster",instance="a"}', values: 5x120 0x9}
    promql_expr_test:
      - expr: count(ALERTS{alertname="MusterNotificationsFailing",alertstate="firing"})
        eval_time: 120m
        exp_samples: [{value: 1}]
      - {expr: 'ALERTS{alertname="MusterNotificationsFailing"}', eval_time: 122m, exp_samples: []}
