# Alerts for Muster. They need recording.rules.yml, and Prometheus 2.42 or later for `keep_firing_for`.
#
# Replace https://git.example/muster with the address of your copy of the manual.
#
# The label `replaceable` marks the rules whose problems Muster also reports itself. alertmanager.yml has an optional
# route for them. Like incidents, they end with the recovery, so they have no `keep_firing_for`.
groups:
  # The group of replicas.
  - name: muster-group
    rules:
      - alert: MusterNoLeader
        expr: max by (job) (muster_raft_has_leader) == 0 or absent(muster_raft_has_leader)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: Muster has no leader
          description: >-
            No replica knows a leader, or no replica responds. Writes and heartbeats fail. Clusters keep their
            license until it expires.
          runbook_url: https://git.example/muster/docs/runbooks.md#musternoleader
      - alert: MusterTwoLeaders
        expr: sum by (job) (muster_raft_is_leader) > 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Several replicas are leaders
          description: >-
            {{ $value }} replicas of {{ $labels.job }} are leaders. Either the job contains several groups, or a
            group was split by a copied data directory.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustertwoleaders
      - alert: MusterQuorumAtRisk
        expr: >-
          max by (job) (muster_raft_failure_tolerance) < 1 and on (job) max by (job) (sum by (job, instance)
          (muster_raft_members{role="voter"})) > 2
        for: 5m
        labels: {severity: warning, replaceable: quorum}
        annotations:
          summary: The next failure stops Muster
          description: >-
            If another voter of {{ $labels.job }} fails, there is no quorum, and writes and heartbeats fail.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterquorumatrisk
      - alert: MusterReplicaDown
        expr: up == 0 and on (job) max by (job) (muster_raft_has_leader)
        for: 5m
        labels: {severity: warning, replaceable: replica}
        annotations:
          summary: A replica does not respond
          description: >-
            {{ $labels.instance }} does not respond to Prometheus, and other replicas do.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterreplicadown
      - alert: MusterReplicaLagging
        expr: muster_raft_peer_lag_entries > 10000 and muster_raft_peer_last_contact_seconds < 10
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A replica is behind the leader
          description: >-
            {{ $labels.peer }} responds, but lacks {{ $value }} log entries of the leader.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterreplicalagging
      - alert: MusterReplicaProblem
        expr: muster_replica_problem{problem!~"clock_off|lagging|no_leader|previous_key_used|settings_changing|backups_unscheduled|deliveries_failing"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A replica reports a problem
          description: >-
            {{ $labels.instance }} reports the problem {{ $labels.problem }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterreplicaproblem
      - alert: MusterClockSkew
        expr: muster_replica_problem{problem="clock_off"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of a replica is wrong
          description: The clock of {{ $labels.instance }} differs from the time of the group by more than a second.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclockskew
      - alert: MusterLeaderFlapping
        expr: max by (job) (increase(muster_raft_leader_changes_total[15m])) > 3
        keep_firing_for: 15m
        labels: {severity: warning}
        annotations:
          summary: The leader changes often
          description: >-
            {{ $labels.job }} had {{ printf "%.0f" $value }} leader changes within 15 minutes: the network or a disk
            is unstable.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterleaderflapping
      - alert: MusterSlowDisk
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le)
          (rate(muster_raft_fsync_duration_seconds_bucket[5m]))) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The disk of a replica is slow
          description: >-
            On {{ $labels.instance }}, one percent of the writes to the log take longer than {{ $value |
            humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterslowdisk
      - alert: MusterConnectionsRefused
        expr: sum by (job, instance, listener) (increase(muster_connections_refused_total[10m])) > 0
        keep_firing_for: 10m
        labels: {severity: warning}
        annotations:
          summary: A replica rejects connections
          description: >-
            {{ $labels.instance }} has reached a connection limit of the listener {{ $labels.listener }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterconnectionsrefused
      - alert: MusterStateNearLimit
        expr: max by (job, kind) (muster_state_objects) > 0.8 * 1048576
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: A limit of the state is near
          description: >-
            {{ $labels.job }} stores {{ $value }} {{ $labels.kind }}; the limit is 1048576.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterstatenearlimit
      - alert: MusterVersionsMixed
        expr: count by (job) (count by (job, version) (muster_build_info)) > 1
        for: 1d
        labels: {severity: info}
        annotations:
          summary: An upgrade is not complete
          description: The replicas of {{ $labels.job }} run {{ $value }} different versions.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterversionsmixed

  # 99.95 % of the heartbeats succeed. The first alert means that the error budget of a month lasts two days, the
  # second one five days.
  - name: muster-heartbeats-slo
    rules:
      - alert: MusterHeartbeatErrorBudgetBurn
        expr: >-
          (muster:heartbeat_errors:ratio_rate5m > 14.4 * 0.0005 and muster:heartbeat_errors:ratio_rate1h > 14.4 *
          0.0005) and on (job) sum by (job) (increase(muster_heartbeats_total{result=~"error|unavailable"}[1h])) >
          10
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: Many heartbeats fail
          description: >-
            {{ $value | humanizePercentage }} of the heartbeats to {{ $labels.job }} fail because of Muster.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterheartbeaterrorbudgetburn
      - alert: MusterHeartbeatErrorBudgetBurn
        expr: >-
          (muster:heartbeat_errors:ratio_rate30m > 6 * 0.0005 and muster:heartbeat_errors:ratio_rate6h > 6 *
          0.0005) and on (job) sum by (job) (increase(muster_heartbeats_total{result=~"error|unavailable"}[6h])) >
          10
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Heartbeats fail
          description: >-
            {{ $value | humanizePercentage }} of the heartbeats to {{ $labels.job }} fail because of Muster.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterheartbeaterrorbudgetburn
      - alert: MusterHeartbeatSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, le)
          (rate(muster_heartbeat_duration_seconds_bucket{result="ok"}[5m]))) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Heartbeats are slow
          description: >-
            One percent of the heartbeats to {{ $labels.job }} take longer than {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterheartbeatslow
      - alert: MusterNoHeartbeats
        expr: >-
          sum by (job) (increase(muster_heartbeats_total{result="ok"}[10m])) == 0 and sum by (job)
          (increase(muster_heartbeats_total{result="ok"}[6h])) > 720
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No heartbeats arrive
          description: >-
            {{ $labels.job }} has received no valid heartbeat for 10 minutes, although there were more than 20 in the
            same time before.
          runbook_url: https://git.example/muster/docs/runbooks.md#musternoheartbeats

  # Registered clusters, except those that are muted or in maintenance.
  - name: muster-clusters
    rules:
      - alert: MusterClustersMissing
        expr: sum by (job, region, tier) (muster:clusters_alerted{state=~"missing|lost"}) > 0
        for: 5m
        labels: {severity: warning, replaceable: missing}
        annotations:
          summary: Clusters send no heartbeats
          description: >-
            {{ $value }} clusters{{ with $labels.region }} in {{ . }}{{ end }} have missed two or more heartbeats.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclustersmissing
      - alert: MusterClustersLost
        expr: muster:clusters_alerted{state="lost",tier="production"} > 0
        for: 5m
        labels: {severity: critical, replaceable: lost}
        annotations:
          summary: Production clusters are lost
          description: >-
            {{ $value }} production clusters{{ with $labels.region }} in {{ . }}{{ end }} have missed three or more
            heartbeats.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclusterslost
      - alert: MusterClustersLost
        expr: muster:clusters_alerted{state="lost",tier!="production"} > 0
        for: 5m
        labels: {severity: warning, replaceable: lost}
        annotations:
          summary: Clusters are lost
          description: >-
            {{ $value }} clusters{{ with $labels.region }} in {{ . }}{{ end }} have missed three or more heartbeats.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclusterslost
      - alert: MusterClustersPending
        expr: muster:clusters_alerted{state="pending",tier="production"} > 0
        for: 5m
        labels: {severity: critical, replaceable: pending}
        annotations:
          summary: Production clusters never sent a heartbeat
          description: >-
            The first heartbeat of {{ $value }} clusters{{ with $labels.region }} in {{ . }}{{ end }} is overdue.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclusterspending
      - alert: MusterClustersPending
        expr: muster:clusters_alerted{state="pending",tier!="production"} > 0
        for: 5m
        labels: {severity: warning, replaceable: pending}
        annotations:
          summary: Registered clusters never sent a heartbeat
          description: >-
            The first heartbeat of {{ $value }} clusters{{ with $labels.region }} in {{ . }}{{ end }} is overdue.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclusterspending
      - alert: MusterRegionDisrupted
        expr: muster:region_disrupted == 1
        for: 1m
        labels: {severity: critical, replaceable: region}
        annotations:
          summary: Most clusters of a region have problems
          description: >-
            More than half of the clusters in {{ with $labels.region }}{{ . }}{{ else }}no region{{ end }} miss
            heartbeats. Probably they do not reach Muster.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterregiondisrupted
      - alert: MusterFleetDisrupted
        expr: muster:fleet_disrupted == 1
        for: 1m
        labels: {severity: critical, replaceable: fleet}
        annotations:
          summary: Most clusters have problems
          description: >-
            More than half of all clusters miss heartbeats. Probably they do not reach {{ $labels.job }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterfleetdisrupted
      - alert: MusterClustersFlapping
        expr: muster:clusters_overlay{overlay="flapping"} > 0
        for: 30m
        labels: {severity: info}
        annotations:
          summary: Clusters miss heartbeats again and again
          description: >-
            {{ $value }} clusters change their state often.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclustersflapping
      - alert: MusterSecretRejections
        expr: sum by (job) (increase(muster_heartbeats_total{result="bad_secret"}[1h])) > 0
        for: 1m
        labels: {severity: warning, replaceable: secret}
        annotations:
          summary: Heartbeats with an unknown ID or a wrong secret were rejected
          description: >-
            Within an hour, {{ printf "%.0f" $value }} heartbeats had an unknown cluster ID or a wrong secret.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustersecretrejections
      - alert: MusterIdConflict
        expr: sum by (job, kind) (increase(muster_id_conflicts_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Two clusters use the same ID
          description: A {{ $labels.kind }} was to be registered with the ID of another one, and may have replaced it.
          runbook_url: https://git.example/muster/docs/runbooks.md#musteridconflict
      - alert: MusterClusterUnprotected
        expr: >-
          max by (job, severity) (sum by (job, instance, severity) (muster_incidents{alert="MusterClusterUnprotected"})) > 0
        for: 2m
        labels: {replaceable: "unprotected_{{ $labels.severity }}"}
        annotations:
          summary: Managed clusters are unprotected
          description: "{{ $value }} managed clusters may not enforce all locks and policies."
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclusterunprotected
      - alert: MusterRestoreQuarantine
        expr: max by (job) (muster_restore_quarantined) == 1
        for: 1h
        labels: {severity: warning, replaceable: quarantine}
        annotations:
          summary: A restore is not confirmed
          description: >-
            {{ $labels.job }} was restored from a snapshot and waits for the confirmation of an operator.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterrestorequarantine

  # License and certificates.
  - name: muster-license
    rules:
      - alert: MusterLicenseExpiring
        expr: (max by (job) (muster_license_expiry_timestamp_seconds > 0) - time() < 30 * 86400) >= 14 * 86400
        for: 1h
        labels: {severity: info, replaceable: license_info}
        annotations:
          summary: The license expires within 30 days
          description: The license of {{ $labels.job }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpiring
      - alert: MusterLicenseExpiring
        expr: (max by (job) (muster_license_expiry_timestamp_seconds > 0) - time() < 14 * 86400) >= 3 * 86400
        for: 1h
        labels: {severity: warning, replaceable: license_warning}
        annotations:
          summary: The license expires within 14 days
          description: The license of {{ $labels.job }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpiring
      - alert: MusterLicenseExpiring
        expr: (max by (job) (muster_license_expiry_timestamp_seconds > 0) - time() < 3 * 86400) >= 0
        for: 1h
        labels: {severity: critical, replaceable: license_critical}
        annotations:
          summary: The license expires within 3 days
          description: The license of {{ $labels.job }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpiring
      - alert: MusterLicenseExpired
        expr: max by (job, state) (muster_license_state{state=~"grace|expired"}) == 1
        labels: {severity: critical, replaceable: "license_{{ $labels.state }}"}
        annotations:
          summary: The license has expired
          description: >-
            {{ if eq $labels.state "grace" }}The grace period of the license runs: clusters still have their
            enterprise features.{{ else }}All clusters have lost their enterprise features.{{ end }}
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpired
      - alert: MusterCertificateExpiring
        expr: |
          (muster_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400) >= 3 * 86400
          unless muster_tls_certificate_expiry_timestamp_seconds - time() > muster_tls_certificate_lifetime_seconds / 4
        for: 1h
        labels: {severity: warning, replaceable: certificate_warning}
        annotations:
          summary: A certificate expires within 14 days
          description: >-
            The certificate for {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value |
            humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpiring
      - alert: MusterCertificateExpiring
        expr: |
          muster_tls_certificate_expiry_timestamp_seconds - time() < 3 * 86400
          unless muster_tls_certificate_expiry_timestamp_seconds - time() > muster_tls_certificate_lifetime_seconds / 10
        labels: {severity: critical, replaceable: certificate_critical}
        annotations:
          summary: A certificate expires within 3 days, or has expired
          description: >-
            The certificate for {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value |
            humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpiring
      - alert: MusterCertificateReloadFailed
        expr: increase(muster_tls_reloads_total{result="failed"}[10m]) > 0
        keep_firing_for: 10m
        labels: {severity: warning}
        annotations:
          summary: A new certificate is invalid
          description: >-
            {{ $labels.instance }} keeps its current certificate for {{ $labels.listener }}, because it cannot load
            the new one.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificatereloadfailed

  # Scheduled backups. Without --backup-schedule, their metrics do not exist.
  - name: muster-backups
    rules:
      - alert: MusterBackupMissing
        expr: time() - max by (job) (muster_backup_due_timestamp_seconds) > 1800
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: A scheduled backup is missing
          description: >-
            The backup of {{ $labels.job }} that was due {{ $value | humanizeDuration }} ago has not been written and
            verified.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterbackupmissing
      - alert: MusterBackupFailing
        expr: >-
          (sum by (job, operation) (increase(muster_backup_failures_total{operation="backup"}[15m])) > 8
          unless on (job) max by (job) (muster_backup_due_timestamp_seconds) > time()) or
          sum by (job, operation) (increase(muster_backup_failures_total{operation="retention"}[1h])) > 0
        labels: {severity: warning, replaceable: "{{ $labels.operation }}"}
        annotations:
          summary: Backups cannot be written or deleted
          description: The {{ $labels.operation }} of {{ $labels.job }} fails. The log of the leader has the reason.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterbackupfailing

  # Audit log.
  - name: muster-audit
    rules:
      - alert: MusterAuditDropping
        expr: sum by (job, instance, sink) (increase(muster_audit_dropped_total[1h])) > 0
        labels: {severity: critical}
        annotations:
          summary: The audit log is incomplete
          description: >-
            On {{ $labels.instance }}, {{ printf "%.0f" $value }} requests are missing in the audit {{ $labels.sink
            }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterauditdropping
      - alert: MusterAuditLag
        expr: muster_audit_lag_seconds > 300
        for: 5m
        labels: {severity: warning, replaceable: audit}
        annotations:
          summary: The audit file cannot be written
          description: The audit file of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterauditlag

  # Notifications of Muster.
  - name: muster-notifications
    rules:
      - alert: MusterNotificationsFailing
        expr: muster:notification_queue > 0
        for: 10m
        labels: {severity: warning, replaceable: receiver}
        annotations:
          summary: Notifications cannot be delivered
          description: >-
            {{ $value }} notifications of {{ $labels.job }} wait. A receiver rejects them, does not respond, or is
            disabled.
          runbook_url: https://git.example/muster/docs/runbooks.md#musternotificationsfailing
      # For information: alertmanager.yml sends it to nobody, and no other alert depends on it.
      - alert: MusterAlertReplaced
        expr: >-
          count by (replaceable, job, instance, listener, region, tier)
          (ALERTS{alertname!="MusterAlertReplaced",alertstate="firing",replaceable!=""})
          and on (job) increase(muster_notifications_total{receiver_kind="alertmanager",result="ok"}[4h]) > 0
        for: 6m
        labels: {severity: info}
        annotations:
          summary: Prometheus and Muster may report the same problem
          description: Muster sends the incidents of {{ $labels.job }} to Alertmanager itself.
          runbook_url: https://git.example/muster/docs/runbooks.md#musteralertreplaced
