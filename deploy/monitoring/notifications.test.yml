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

  - name: an alert counts as replaced only after it could be sent, and only if Muster reaches an Alertmanager
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="sends",instance="a"}', values: 1x30}
      - {series: 'muster_raft_is_leader{job="fails",instance="b"}', values: 1x30}
      - {series: 'muster_fleet_disrupted{job="sends",instance="a"}', values: 1x20 0x9}
      - {series: 'muster_fleet_disrupted{job="fails",instance="b"}', values: 1x20 0x9}
      - {series: 'muster_notifications_total{job="sends",receiver_kind="alertmanager",result="ok"}', values: 0+1x30}
      - {series: 'muster_notifications_total{job="fails",receiver_kind="alertmanager",result="error"}', values: 0+1x30}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="MusterAlertReplaced",alertstate="firing"}', eval_time: 6m, exp_samples: []}
      - expr: count by (job, replaceable) (ALERTS{alertname="MusterAlertReplaced",alertstate="firing"})
        eval_time: 20m
        exp_samples: [{labels: '{job="sends",replaceable="fleet"}', value: 1}]
      - {expr: 'ALERTS{replaceable!=""}', eval_time: 23m, exp_samples: []}
