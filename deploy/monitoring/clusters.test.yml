# Unit tests: `promtool test rules clusters.test.yml`
rule_files:
  - recording.rules.yml
  - alerts.rules.yml
  - optional/incidents.rules.yml

evaluation_interval: 15s
group_eval_order: [muster-fleet, muster-problems, muster-heartbeats, muster-group, muster-heartbeats-slo, muster-clusters, muster-license, muster-backups, muster-audit, muster-notifications, muster-incidents]

tests:
  - name: only the leader's numbers count
    interval: 15s
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x20 0x20}
      - {series: 'muster_raft_is_leader{job="muster",instance="b"}', values: 0x20 1x20}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x40}
      # Until it becomes the leader, b lags.
      - {series: 'muster_clusters{job="muster",instance="a",state="lost",region="eu"}', values: 3x40}
      - {series: 'muster_clusters{job="muster",instance="b",state="lost",region="eu"}', values: 99x20 3x20}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterClusterUnknown",severity="critical"}', values: 0x40}
      - {series: 'muster_incidents{job="muster",instance="b",alert="MusterClusterUnknown",severity="critical"}', values: 99x20 0x20}
    promql_expr_test:
      - expr: muster:clusters
        eval_time: 3m
        exp_samples:
          - {labels: 'muster:clusters{job="muster",state="lost",region="eu"}', value: 3}
      - expr: muster:clusters
        eval_time: 8m
        exp_samples:
          - {labels: 'muster:clusters{job="muster",state="lost",region="eu"}', value: 3}
      - expr: count_over_time(ALERTS{alertname="MusterIncidentsOpen"}[10m])
        eval_time: 10m
        exp_samples: []

  - name: an alert continues during a minute without a leader
    interval: 15s
    input_series:
      # a fails after 10 minutes, b is the leader a minute later.
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x40 stale}
      - {series: 'muster_raft_is_leader{job="muster",instance="b"}', values: 0x44 1x75}
      - {series: 'muster_raft_has_leader{job="muster",instance="b"}', values: 1x40 0x3 1x75}
      - series: 'muster_incidents{job="muster",instance="a",alert="MusterClusterUnknown",severity="critical"}'
        values: 2x40 stale
      - series: 'muster_incidents{job="muster",instance="b",alert="MusterClusterUnknown",severity="critical"}'
        values: 2x60 0x60
    promql_expr_test:
      # Always firing until the recovery.
      - expr: count_over_time(ALERTS{alertname="MusterIncidentsOpen",alertstate="firing"}[30m])
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="MusterIncidentsOpen",alertstate="firing",job="muster",alert="MusterClusterUnknown",severity="critical"}'
            value: 61
      - expr: changes(ALERTS_FOR_STATE{alertname="MusterIncidentsOpen"}[30m])
        eval_time: 30m
        exp_samples:
          - labels: '{alertname="MusterIncidentsOpen",job="muster",alert="MusterClusterUnknown",severity="critical"}'
            value: 0
    alert_rule_test:
      - alertname: MusterIncidentsOpen
        eval_time: 10m30s
        exp_alerts:
          - exp_labels: {job: muster, alert: MusterClusterUnknown, severity: critical}
            exp_annotations:
              summary: "MusterClusterUnknown: 2 open incidents"
              description: Run `muster incident list` for the clusters and the causes.
              runbook_url: https://git.example/muster/docs/runbooks.md#musterincidentsopen

  - name: an alert continues for 4 hours while no replica responds
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x10 stale}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterClusterUnknown",severity="critical"}', values: 1x10 stale}
    promql_expr_test:
      - expr: count(ALERTS{alertname="MusterIncidentsOpen",alertstate="firing"})
        eval_time: 4h
        exp_samples: [{value: 1}]
      - {expr: 'ALERTS{alertname="MusterIncidentsOpen"}', eval_time: 4h15m, exp_samples: []}

  - name: a group without a quorum has one alert
    interval: 15s
    input_series:
      - {series: 'up{job="muster",instance="a"}', values: 1x40}
      - {series: 'up{job="muster",instance="b"}', values: 0x40}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x20 0x20}
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x20 0x20}
      - {series: 'muster_raft_failure_tolerance{job="muster",instance="a"}', values: 0x20 stale}
      - {series: 'muster_raft_members{job="muster",instance="a",role="voter",state="alive"}', values: 2x20 1x20}
      - {series: 'muster_raft_members{job="muster",instance="a",role="voter",state="silent"}', values: 1x20 2x20}
    promql_expr_test:
      - expr: sort(ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterQuorumAtRisk",alertstate="firing",job="muster",severity="warning"}', value: 1}
      - expr: ALERTS{alertstate="firing"}
        eval_time: 6m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterNoLeader",alertstate="firing",job="muster",severity="critical"}', value: 1}

  - name: a broken link has one alert, also across a change of the leader
    interval: 15s
    input_series:
      - {series: 'muster_replica_problem{job="muster",instance="a",problem="broken_link"}', values: 1x20 0x60}
      - {series: 'muster_replica_problem{job="muster",instance="b",problem="broken_link"}', values: 0x21 1x20 0x38}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x80}
      - {series: 'muster_raft_failure_tolerance{job="muster",instance="a"}', values: 0x42 1x38}
      - {series: 'muster_raft_members{job="muster",instance="a",role="voter",state="alive"}', values: 3x80}
    promql_expr_test:
      - expr: ALERTS{alertstate="firing"}
        eval_time: 7m
        exp_samples:
          - {labels: 'ALERTS{alertname="MusterLinkBroken",alertstate="firing",job="muster",severity="warning"}', value: 1}
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 13m, exp_samples: []}

  - name: a single replica is not at risk
    interval: 15s
    input_series:
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x60}
      - {series: 'muster_raft_failure_tolerance{job="muster",instance="a"}', values: 0x60}
      - {series: 'muster_raft_members{job="muster",instance="a",role="voter",state="alive"}', values: 1x60}
    promql_expr_test:
      - {expr: ALERTS, eval_time: 10m, exp_samples: []}

  - name: no replica responds
    interval: 15s
    input_series:
      - {series: 'up{job="muster",instance="a"}', values: 0x20}
    alert_rule_test:
      - alertname: MusterNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Muster has no leader
              description: >-
                No replica knows a leader, or no replica responds. Writes and heartbeats fail. Clusters keep their
                license until it expires.
              runbook_url: https://git.example/muster/docs/runbooks.md#musternoleader

  - name: a second cluster uses the ID of the first
    interval: 1m
    input_series:
      - {series: 'muster_id_conflicts_total{job="muster",instance="a",kind="cluster"}', values: 0x9 1x90}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="MusterIdConflict"}', eval_time: 5m, exp_samples: []}
      - expr: count by (kind) (ALERTS{alertname="MusterIdConflict",alertstate="firing"})
        eval_time: 12m
        exp_samples:
          - {labels: '{kind="cluster"}', value: 1}
      - {expr: 'ALERTS{alertname="MusterIdConflict"}', eval_time: 80m, exp_samples: []}

  - name: a dead bucket fires only the optional rule
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x40}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x40}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterClusterDown",severity="critical"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS)
        eval_time: 15m
        exp_samples: [{labels: '{alertname="MusterIncidentsOpen",severity="critical"}', value: 1}]

  - name: a transfer and a rolling restart are no flapping, but as many elections are
    interval: 1m
    input_series:
      - {series: 'muster_raft_leader_changes_total{job="restarted",instance="a"}', values: 0x20 1 2 0 1 2x20}
      - {series: 'muster_start_timestamp_seconds{job="restarted",instance="a"}', values: 0x22 1370x22}
      - {series: 'muster_start_timestamp_seconds{job="restarted",instance="b"}', values: 0x23 1430x21}
      - {series: 'muster_start_timestamp_seconds{job="restarted",instance="c"}', values: 0x24 1490x20}
      - {series: 'muster_raft_leader_changes_total{job="unstable",instance="a"}', values: 0x20 1 2 2 3 4x20}
      - {series: 'muster_start_timestamp_seconds{job="unstable",instance="a"}', values: 0x45}
    promql_expr_test:
      - expr: count by (job) (count_over_time(ALERTS{alertname="MusterLeaderFlapping"}[45m]))
        eval_time: 45m
        exp_samples: [{labels: '{job="unstable"}', value: 1}]

  - name: critical incidents about Muster itself fire critical rules at once
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x10}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x10}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterAuditLag",severity="critical"}', values: 1x10}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterNotificationsFailing",severity="critical"}', values: 1x10}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterReplicaProblem",severity="critical"}', values: 1x10}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterRestoreQuarantine",severity="critical"}', values: 1x10}
    promql_expr_test:
      - expr: count(ALERTS{alertstate="firing",severity="critical"})
        eval_time: 1m
        exp_samples: [{value: 4}]

  - name: a problem has one alert, which is critical if all replicas have it
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x40}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x40}
      - {series: 'muster_replica_problem{job="muster",instance="a",problem="disk_full"}', values: 1x40}
      - {series: 'muster_replica_problem{job="muster",instance="b",problem="disk_full"}', values: 0x19 1x20}
      - {series: 'muster_replica_problem{job="muster",instance="a",problem="connector_failing"}', values: 1x40}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterConnectorFailing",severity="critical"}', values: 1x40}
    promql_expr_test:
      - expr: count by (alertname, severity) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="MusterReplicaProblem",severity="warning"}', value: 1}
          - {labels: '{alertname="MusterConnectorFailing",severity="critical"}', value: 1}
      - expr: count by (severity) (ALERTS{alertname="MusterReplicaProblem",alertstate="firing"})
        eval_time: 30m
        exp_samples: [{labels: '{severity="critical"}', value: 2}]

  - name: the expiry of a certificate fires one new alert
    interval: 1m
    input_series:
      - {series: 'muster_raft_is_leader{job="muster",instance="a"}', values: 1x40}
      - {series: 'muster_raft_has_leader{job="muster",instance="a"}', values: 1x40}
      - {series: 'muster_tls_certificate_expiry_timestamp_seconds{job="muster",instance="a",listener="api"}', values: 1200x40}
      - {series: 'muster_replica_problem{job="muster",instance="a",problem="certificate_expired"}', values: 0x19 1x20}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterCertificateExpiring",severity="critical"}', values: 1x19 0x20}
      - {series: 'muster_incidents{job="muster",instance="a",alert="MusterCertificateExpired",severity="critical"}', values: 0x19 1x20}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples: [{labels: '{alertname="MusterCertificateExpiring"}', value: 1}]
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{labels: '{alertname="MusterCertificateExpired"}', value: 1}]
