# Recording rules for Muster, used by alerts.rules.yml and the dashboards.
#
# Every replica reports the replicated state, and one that lags reports an older one. The rules in `muster-fleet`
# take the values of the leader. While there is none, those that alerts use repeat their previous values: an outage
# of Muster must not end an alert. `keep_firing_for` would do that, too, but would also delay its end after a recovery.
groups:
  - name: muster-fleet
    rules:
      - record: muster:clusters
        expr: >-
          max by (job, state, region, tier)
          (muster_clusters and on (job, instance) muster_raft_is_leader == 1)
      # For at most 4 hours, which is as long as Muster's own alerts stay valid.
      - record: muster:leaderless
        expr: >-
          max by (job) (max_over_time(muster_raft_is_leader[4h])) == 1
          unless on (job) muster_raft_is_leader == 1
      - record: muster:clusters_alerted
        expr: >-
          max by (job, state, region, tier)
          (muster_clusters_alerted and on (job, instance) muster_raft_is_leader == 1)
          or (muster:clusters_alerted and on (job) muster:leaderless)
      - record: muster:clusters_overlay
        expr: >-
          max by (job, overlay) (muster_clusters_overlay and on (job, instance) muster_raft_is_leader == 1)
          or (muster:clusters_overlay and on (job) muster:leaderless)
      - record: muster:region_disrupted
        expr: >-
          max by (job, region) (muster_region_disrupted and on (job, instance) muster_raft_is_leader == 1)
          or (muster:region_disrupted and on (job) muster:leaderless)
      - record: muster:fleet_disrupted
        expr: >-
          max by (job) (muster_fleet_disrupted and on (job, instance) muster_raft_is_leader == 1)
          or (muster:fleet_disrupted and on (job) muster:leaderless)
      - record: muster:notification_queue
        expr: >-
          max by (job) (muster_notification_queue and on (job, instance) muster_raft_is_leader == 1)
          or (muster:notification_queue and on (job) muster:leaderless)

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
