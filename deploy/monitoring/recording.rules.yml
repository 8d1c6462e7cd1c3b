# Recording rules for Muster, used by alerts.rules.yml and the dashboards.
#
# Every replica reports the replicated state, and one that lags reports an older one. The rules in `muster-fleet`
# take the values of the leader. While there is none, those that alerts use repeat their previous values: an outage
# of Muster must not end an alert. `keep_firing_for` would do that, too, but would also delay its end after a recovery.
groups:
  - name: muster-fleet
    rules:
      # A replica that has just started can lead before its metrics show the whole log.
      - record: muster:leader
        expr: muster_raft_is_leader == 1 unless on (job, instance) muster_fleet_metrics_current == 0
      - record: muster:clusters
        expr: >-
          max by (job, state, region, tier)
          (muster_clusters and on (job, instance) muster:leader)
      # For at most 4 hours, which is as long as Muster's own alerts stay valid.
      - record: muster:leaderless
        expr: >-
          max by (job) (max_over_time(muster_raft_is_leader[4h])) == 1
          unless on (job) muster:leader
      - record: muster:cluster_conditions
        expr: >-
          max by (job, condition, component, region)
          (muster_cluster_conditions and on (job, instance) muster:leader)
      - record: muster:incidents
        expr: >-
          max by (job, alert, severity) (sum by (job, instance, alert, severity)
          (muster_incidents and on (job, instance) muster:leader))
          or (muster:incidents and on (job) muster:leaderless)
      - record: muster:clusters_overlay
        expr: >-
          max by (job, overlay) (muster_clusters_overlay and on (job, instance) muster:leader)
      - record: muster:region_disrupted
        expr: >-
          max by (job, region) (muster_region_disrupted and on (job, instance) muster:leader)
      - record: muster:fleet_disrupted
        expr: >-
          max by (job) (muster_fleet_disrupted and on (job, instance) muster:leader)
          or (muster:fleet_disrupted and on (job) muster:leaderless)
      - record: muster:notification_queue
        expr: >-
          max by (job) (muster_notification_queue and on (job, instance) muster:leader)
          or (muster:notification_queue and on (job) muster:leaderless)

  # The problems that the alert MusterReplicaProblem reports. docs/runbooks/problems.md describes them.
  - name: muster-problems
    rules:
      # Notices are left out, and so are the problems that have an alert of their own, always or at the moment.
      - record: muster:replica_problems
        expr: >-
          muster_replica_problem{
            problem!~"previous_key_used|settings_changing|variables_differ|backups_unscheduled|deliveries_failing|connector_check_unreliable|directory_unreachable|drill",
            problem!~"broken_link|clock_off|lagging|no_leader|cut_off|unheard|unregistered|audit_file_failing|backups_failing",
            problem!~"certificate_expired|peer_certificate_expired|certificate_reload_failed"
          } == 1
          unless (muster_replica_problem{problem="starting"} and on (job) max by (job) (muster_raft_has_leader) == 0)
          unless (muster_replica_problem{problem="connector_failing"} and on (job) muster:incidents{alert="MusterConnectorFailing"} > 0)
          unless (muster_replica_problem{problem="receiver_unreachable"} and on (job) ALERTS{alertname="MusterNotificationsFailing"})
          unless (muster_replica_problem{problem=~"backups_unwritable|backups_missing"} and on (job) ALERTS{alertname=~"MusterBackup.*"})
      # The first list is always critical, and the second one if all replicas have the problem.
      - record: muster:replica_problems:critical
        expr: >-
          muster:replica_problems{problem=~"state_differs|states_disagree|time_behind|public_address_failing|public_certificate_invalid|removals_held|account_state_unreadable"}
          or (
            muster:replica_problems{problem=~"api_blocked|secrets_closed|disk_full|disk_low|connector_failing|issuer_keys_missing"}
            unless on (job, problem) muster_replica_problem == 0
          )

  # The part of the heartbeats that failed because of Muster. Heartbeats with a wrong secret are not errors of Muster.
  - name: muster-heartbeats
    rules:
      - record: muster:heartbeat_errors:ratio_rate5m
        expr: >-
          sum by (job) (rate(muster_heartbeats_total{result=~"error|unavailable"}[5m]))
          / sum by (job) (rate(muster_heartbeats_total{result=~"ok|error|unavailable"}[5m]))
      - record: muster:heartbeat_errors:ratio_rate30m
        expr: >-
          sum by (job) (rate(muster_heartbeats_total{result=~"error|unavailable"}[30m]))
          / sum by (job) (rate(muster_heartbeats_total{result=~"ok|error|unavailable"}[30m]))
      - record: muster:heartbeat_errors:ratio_rate1h
        expr: >-
          sum by (job) (rate(muster_heartbeats_total{result=~"error|unavailable"}[1h]))
          / sum by (job) (rate(muster_heartbeats_total{result=~"ok|error|unavailable"}[1h]))
      - record: muster:heartbeat_errors:ratio_rate6h
        expr: >-
          sum by (job) (rate(muster_heartbeats_total{result=~"error|unavailable"}[6h]))
          / sum by (job) (rate(muster_heartbeats_total{result=~"ok|error|unavailable"}[6h]))
