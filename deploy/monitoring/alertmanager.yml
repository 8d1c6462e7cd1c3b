# Example for Alertmanager. Check it with `amtool check-config alertmanager.yml`.
#
# Prometheus sends the alerts of alerts.rules.yml, which have the label `job` and count clusters. Muster can send its
# incidents to the same Alertmanager itself: those alerts have the label `muster`, and name each cluster in `cluster_id`.
route:
  receiver: operators
  # With `severity`, a critical alert never waits for the `group_interval` of a warning.
  group_by: [alertname, severity, muster, job, region]
  group_wait: 30s
  group_interval: 5m
  repeat_interval: 12h
  routes:
    # `muster notification test` must reach a person.
    - matchers: ['alertname="MusterTest"']
    # Visible in Alertmanager, but not sent.
    - matchers: ['severity="info"']
      receiver: none
    # A second lost cluster is as urgent as the first.
    - matchers: ['muster!=""', 'severity="critical"']
      group_interval: 1m

# In `equal`, a label that both alerts lack is equal, too.
inhibit_rules:
  # An escalation replaces the earlier alerts of its incident, which stay active until the end.
  - source_matchers: ['alertname="MusterClusterLost"']
    target_matchers: ['alertname=~"MusterCluster(Missing|Silent|Unobserved)"']
    equal: [muster, cluster_id]
  - source_matchers: ['alertname="MusterClusterUnobserved"']
    target_matchers: ['alertname="MusterClusterMissing"']
    equal: [muster, cluster_id]
  - source_matchers: ['alertname="MusterLicenseExpired"']
    target_matchers: ['alertname="MusterLicenseExpiring"']
    equal: [muster, job]
  - source_matchers: ['muster!=""', 'severity="critical"']
    target_matchers: ['muster!=""', 'severity=~"warning|info"']
    equal: [alertname, muster, cluster_id, subject]
  - source_matchers: ['alertname="MusterClustersLost"']
    target_matchers: ['alertname="MusterClustersMissing"']
    equal: [job, region, tier]

  # A disruption explains the warnings about absent clusters of its own group. It never hides a critical alert.
  - source_matchers: ['alertname="MusterFleetDisrupted"']
    target_matchers: ['alertname=~"MusterClusters?(Missing|Lost|Unobserved)"', 'severity="warning"']
    equal: [muster, job]
  - source_matchers: ['alertname="MusterRegionDisrupted"']
    target_matchers: ['alertname=~"MusterClusters?(Missing|Lost|Unobserved)"', 'severity="warning"']
    equal: [muster, job, region]

  # Muster's own alerts replace those of Prometheus. No label relates `muster` to `job`: if several groups of replicas
  # share this Alertmanager, either all of them or none must send their own alerts to it.
  - source_matchers: ['alertname="MusterClusterLost"']
    target_matchers: ['alertname="MusterClustersLost"']
    equal: [region, tier]
  - source_matchers: ['alertname=~"MusterCluster(Missing|Lost|Unobserved)"']
    target_matchers: ['alertname="MusterClustersMissing"']
    equal: [region, tier]
  - source_matchers: ['alertname="MusterClusterSilent"']
    target_matchers: ['alertname="MusterClustersPending"']
    equal: [region, tier]
  - source_matchers: ['alertname="MusterClusterUnprotected"', 'muster!=""']
    target_matchers: ['alertname="MusterClusterUnprotected"', 'muster=""']
    equal: [severity]
  - source_matchers: ['alertname="MusterClusterRejected"']
    target_matchers: ['alertname="MusterSecretRejections"']
  - source_matchers: ['alertname=~"MusterReplicaUnreachable|MusterRegionDisconnected"']
    target_matchers: ['alertname=~"MusterReplicaDown|MusterQuorumAtRisk"']
  - source_matchers: ['muster!=""']
    target_matchers: ['muster=""', 'replaceable!=""']
    equal: [alertname, region]
  # Prometheus learns of a recovery later than Alertmanager does. This covers the time in between.
  - source_matchers: ['alertname="MusterAlertReplaced"']
    target_matchers: ['alertname!="MusterAlertReplaced"', 'replaceable!=""']
    equal: [replaceable, job, instance, listener, region, tier]

  # Consequences of a missing leader. If no replica of any group responds, that alert has no `job`.
  - source_matchers: ['alertname="MusterNoLeader"']
    target_matchers: &without_leader
      - 'alertname=~"MusterQuorumAtRisk|MusterReplica.+|MusterHeartbeat.+|MusterNoHeartbeats"'
      - 'muster=""'
    equal: [job]
  - source_matchers: ['alertname="MusterNoLeader"', 'job=""']
    target_matchers: *without_leader

receivers:
  - name: none
  - name: operators
    webhook_configs:
      - url: http://receiver.example/alerts
