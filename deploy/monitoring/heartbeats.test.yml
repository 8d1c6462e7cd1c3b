# Unit tests: `promtool test rules heartbeats.test.yml`
rule_files:
  - recording.rules.yml
  - alerts.rules.yml

evaluation_interval: 1m

tests:
  - name: heartbeats fail because of Muster
    interval: 1m
    input_series:
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x400}
      - {series: 'muster_heartbeats_total{job="muster",instance="a",result="ok"}', values: 0+100x400}
      - {series: 'muster_heartbeats_total{job="muster",instance="a",result="unavailable"}', values: 0x100 0+5x300}
      # Errors of the clusters do not count.
      - {series: 'muster_heartbeats_total{job="muster",instance="a",result="limited"}', values: 0+100x400}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="MusterHeartbeatErrorBudgetBurn"}', eval_time: 95m, exp_samples: []}
      - expr: ALERTS{alertname="MusterHeartbeatErrorBudgetBurn",alertstate="firing",severity="critical"}
        eval_time: 125m
        exp_samples:
          - labels: 'ALERTS{alertname="MusterHeartbeatErrorBudgetBurn",alertstate="firing",job="muster",severity="critical"}'
            value: 1

  - name: a fleet that stops sending heartbeats
    interval: 1m
    input_series:
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x500}
      - {series: 'muster_heartbeats_total{job="muster",instance="a",result="ok"}', values: 0+5x400 2000x100}
      - {series: 'muster_raft_has_leader{job="small",instance="b"}', values: 1x500}
      - {series: 'muster_heartbeats_total{job="small",instance="b",result="ok"}', values: 0x30 1x60 2x60 3x60 4x290}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 400m, exp_samples: []}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 418m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterNoHeartbeats",alertstate="firing",job="muster",severity="critical"}', value: 1}

  - name: licenses expire
    interval: 1m
    input_series:
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x120}
      # In 40, 20, 10 and 2 days, and yesterday.
      - {series: 'muster_license_expiry_timestamp_seconds{job="d40"}', values: 3456000x120}
      - {series: 'muster_license_expiry_timestamp_seconds{job="d20"}', values: 1728000x120}
      - {series: 'muster_license_expiry_timestamp_seconds{job="d10"}', values: 864000x120}
      - {series: 'muster_license_expiry_timestamp_seconds{job="d2"}', values: 172800x120}
      - {series: 'muster_license_expiry_timestamp_seconds{job="none"}', values: 0x120}
      - {series: 'muster_license_state{job="old",state="grace"}', values: 1x120}
      - {series: 'muster_license_state{job="old",state="expired"}', values: 0x120}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 90m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterLicenseExpiring",alertstate="firing",job="d20",severity="info"}', value: 1}
          - {labels: 'ALERTS{alertname="MusterLicenseExpiring",alertstate="firing",job="d10",severity="warning"}', value: 1}
          - {labels: 'ALERTS{alertname="MusterLicenseExpiring",alertstate="firing",job="d2",severity="critical"}', value: 1}
          - labels: 'ALERTS{alertname="MusterLicenseExpired",alertstate="firing",job="old",severity="critical",state="grace"}'
            value: 1
