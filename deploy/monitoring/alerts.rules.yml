# Alerts for Muster. They need recording.rules.yml, and Prometheus 2.42 or later for `keep_firing_for`.
#
# Replace https://git.example/muster with the URL of Muster's console, such as https://muster.example/console. Every
# replica serves the runbooks below it, without a login.
#
# Muster decides when a problem is an incident, and how severe it is. The rules that follow its incidents therefore have
# no `for`, and no `keep_firing_for`.
#
# These rules are about Muster. Muster itself alerts on clusters, or else optional/incidents.rules.yml does.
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
      # Only the leader reports the problem. The range bridges an election.
      - alert: MusterLinkBroken
        expr: max by (job) (max_over_time(muster_replica_problem{problem="broken_link"}[1m])) == 1
        for: 3m
        labels: {severity: warning}
        annotations:
          summary: Two replicas cannot reach each other
          description: >-
            A link between two voters of {{ $labels.job }} is broken, so the group tolerates fewer failures.
            `muster status` names both ends.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlinkbroken
      - alert: MusterQuorumAtRisk
        expr: >-
          max by (job) (muster_raft_failure_tolerance) < 1 and on (job) max by (job) (sum by (job, instance)
          (muster_raft_members{role="voter"})) > 2
          unless on (job) (muster:incidents{alert="MusterRegionDisconnected"} > 0 or ALERTS{alertname="MusterLinkBroken"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The next failure stops Muster
          description: >-
            If another voter of {{ $labels.job }} fails, there is no quorum, and writes and heartbeats fail.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterquorumatrisk
      - alert: MusterReplicaDown
        expr: >-
          up == 0 and on (job) max by (job) (muster_raft_has_leader) == 1
          unless on (job) (ALERTS{alertname="MusterQuorumAtRisk"} or muster:incidents{alert="MusterRegionDisconnected"} > 0)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A replica does not respond
          description: >-
            {{ $labels.instance }} does not respond to Prometheus, and other replicas do.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterreplicadown
      - alert: MusterReplicaUnreachable
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterReplicaUnreachable"}) > 0
          unless on (job) ALERTS{alertname=~"MusterQuorumAtRisk|MusterReplicaDown|MusterNoLeader",alertstate="firing"}
        for: 6m
        annotations:
          summary: The leader cannot reach a replica
          description: >-
            {{ $value }} replicas of {{ $labels.job }} do not respond to the leader, or are away again and again.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterreplicaunreachable
      - alert: MusterRegionDisconnected
        expr: max by (job, severity) (muster:incidents{alert="MusterRegionDisconnected"}) > 0
        annotations:
          summary: The leader cannot reach a region
          description: >-
            In {{ $value }} regions, no replica of {{ $labels.job }} responds to the leader.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterregiondisconnected
      - alert: MusterConnectorFailing
        expr: max by (job, severity) (muster:incidents{alert="MusterConnectorFailing"}) > 0
        annotations:
          summary: Nobody can sign in through a connector
          description: >-
            {{ $value }} connectors of {{ $labels.job }} fail at all replicas.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterconnectorfailing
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
        expr: muster:replica_problems unless muster:replica_problems:critical
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A replica reports a problem
          description: >-
            {{ $labels.instance }} reports the problem {{ $labels.problem }}.
          runbook_url: https://git.example/muster/docs/runbooks/problems.md#{{ $labels.problem }}
      - alert: MusterReplicaProblem
        expr: muster:replica_problems:critical
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: A replica reports a critical problem
          description: >-
            {{ $labels.instance }} reports the problem {{ $labels.problem }}.
          runbook_url: https://git.example/muster/docs/runbooks/problems.md#{{ $labels.problem }}
      # The incident also lasts while Prometheus cannot reach that replica.
      - alert: MusterReplicaProblem
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterReplicaProblem",severity="critical"}) > 0
          unless on (job) ALERTS{alertname="MusterReplicaProblem",alertstate="firing",severity="critical",problem!=""}
        annotations:
          summary: A replica reports a critical problem
          description: >-
            Run `muster incident list`, which names the problem.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterreplicaproblem
      - alert: MusterClockSkew
        expr: muster_replica_problem{problem="clock_off"} == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The clock of a replica is wrong
          description: The clock of {{ $labels.instance }} differs from the time of the group by more than a second.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterclockskew
      # A replica that restarts hands over its leadership, so one change is expected for each that has started recently.
      - alert: MusterLeaderFlapping
        expr: >-
          max by (job) (increase(muster_raft_leader_changes_total[15m])) > 3
          unless max by (job) (increase(muster_raft_leader_changes_total[15m]))
          <= 3 + count by (job) (time() - muster_start_timestamp_seconds < 15 * 60)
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
          unless on (job, instance) ALERTS{alertname="MusterReplicaProblem",alertstate="firing",problem=~"disk_slow|disk_hangs"}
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
          unless on (job) (max by (job) (muster_raft_has_leader) == 0 or muster:fleet_disrupted == 1)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: No heartbeats arrive
          description: >-
            {{ $labels.job }} has received no valid heartbeat for 10 minutes, although there were more than 20 in the
            same time before.
          runbook_url: https://git.example/muster/docs/runbooks.md#musternoheartbeats

  # The registrations of clusters.
  - name: muster-clusters
    rules:
      - alert: MusterIdConflict
        expr: sum by (job, kind) (increase(muster_id_conflicts_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: Two clusters use the same ID
          description: A {{ $labels.kind }} was to be registered with the ID of another one, and may have replaced it.
          runbook_url: https://git.example/muster/docs/runbooks.md#musteridconflict
      - alert: MusterRestoreQuarantine
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterRestoreQuarantine",severity="critical"}) > 0
        annotations:
          summary: A restore is not confirmed
          description: >-
            {{ $labels.job }} was restored, and may have lost locks and other changes.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterrestorequarantine
      - alert: MusterRestoreQuarantine
        expr: max by (job) (muster_restore_quarantined) == 1
        for: 1h
        labels: {severity: warning}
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
        labels: {severity: info}
        annotations:
          summary: The license expires within 30 days
          description: The license of {{ $labels.job }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpiring
      - alert: MusterLicenseExpiring
        expr: (max by (job) (muster_license_expiry_timestamp_seconds > 0) - time() < 14 * 86400) >= 3 * 86400
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: The license expires within 14 days
          description: The license of {{ $labels.job }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpiring
      - alert: MusterLicenseExpiring
        expr: (max by (job) (muster_license_expiry_timestamp_seconds > 0) - time() < 3 * 86400) >= 0
        labels: {severity: critical}
        annotations:
          summary: The license expires within 3 days
          description: The license of {{ $labels.job }} expires in {{ $value | humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpiring
      - alert: MusterLicenseExpired
        expr: max by (job, state) (muster_license_state{state=~"grace|expired"}) == 1
        labels: {severity: critical}
        annotations:
          summary: The license has expired
          description: >-
            {{ if eq $labels.state "grace" }}The grace period of the license runs: clusters still have their
            enterprise features.{{ else }}All clusters have lost their enterprise features.{{ end }}
          runbook_url: https://git.example/muster/docs/runbooks.md#musterlicenseexpired
      - alert: MusterUnregistered
        expr: max by (job, severity) (muster:incidents{alert="MusterUnregistered"}) > 0
        annotations:
          summary: Muster refuses all users except administrators
          description: >-
            {{ $labels.job }} lacks its own registration, from which it gets its license.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterunregistered
      - alert: MusterQuotaNear
        expr: max by (job, severity) (muster:incidents{alert="MusterQuotaNear"}) > 0
        annotations:
          summary: The limit of clusters is almost reached
          description: >-
            At least 80 % of the clusters that the license of {{ $labels.job }} allows are registered.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterquotanear
      - alert: MusterCertificateExpiring
        expr: |
          (muster_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400) >= 3 * 86400
          unless muster_tls_certificate_expiry_timestamp_seconds - time() > muster_tls_certificate_lifetime_seconds / 4
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: A certificate expires within 14 days
          description: >-
            The certificate for {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value |
            humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpiring
      - alert: MusterCertificateExpiring
        expr: |
          (muster_tls_certificate_expiry_timestamp_seconds - time() < 3 * 86400) > 0
          unless muster_tls_certificate_expiry_timestamp_seconds - time() > muster_tls_certificate_lifetime_seconds / 10
        labels: {severity: critical}
        annotations:
          summary: A certificate expires within 3 days
          description: >-
            The certificate for {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value |
            humanizeDuration }}.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpiring
      - alert: MusterCertificateExpired
        expr: time() - muster_tls_certificate_expiry_timestamp_seconds >= 0
        labels: {severity: critical}
        annotations:
          summary: A certificate has expired
          description: >-
            The certificate for {{ $labels.listener }} on {{ $labels.instance }} expired {{ $value | humanizeDuration }} ago.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpired
      # Only Muster knows about CAs, and about the certificates of the public address and of connectors.
      - alert: MusterCertificateExpiring
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterCertificateExpiring"}) > 0
          unless on (job, severity) ALERTS{alertname="MusterCertificateExpiring",listener!=""}
          unless on (job) ALERTS{alertname="MusterCertificateExpired",listener!=""}
        annotations:
          summary: A certificate or a CA expires soon
          description: >-
            Run `muster incident list`, which names the certificate and its date.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpiring
      - alert: MusterCertificateExpired
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterCertificateExpired"}) > 0
          unless on (job) ALERTS{alertname="MusterCertificateExpired",listener!=""}
        annotations:
          summary: A certificate or a CA has expired
          description: >-
            Run `muster incident list`, which names the certificate and its date.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificateexpired
      - alert: MusterCertificateReloadFailed
        expr: >-
          increase(muster_tls_reloads_total{result="failed"}[10m]) > 0 or (muster_tls_reloads_total{result="failed"} > 0
          and on (job, instance) muster_replica_problem{problem="certificate_reload_failed"} == 1)
        keep_firing_for: 10m
        labels: {severity: warning}
        annotations:
          summary: A new certificate is invalid
          description: >-
            {{ $labels.instance }} keeps its current certificate for {{ $labels.listener }}, because it cannot load
            the new one.
          runbook_url: https://git.example/muster/docs/runbooks.md#mustercertificatereloadfailed

  # Scheduled backups. Without --backup-to, their metrics do not exist.
  - name: muster-backups
    rules:
      - alert: MusterBackupMissing
        expr: >-
          time() - max by (job) (muster_backup_due_timestamp_seconds) > 1800
          unless on (job) ALERTS{alertname="MusterBackupFailing",operation="backup"}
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
        labels: {severity: warning}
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
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterAuditLag",severity="critical"}) > 0
        annotations:
          summary: The audit file cannot be written
          description: >-
            {{ $value }} replicas of {{ $labels.job }} cannot write their audit file.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterauditlag
      - alert: MusterAuditLag
        expr: >-
          muster_audit_lag_seconds > 300
          or (muster_audit_lag_seconds and on (job, instance) muster_replica_problem{problem="audit_file_failing"} == 1)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The audit file cannot be written
          description: The audit file of {{ $labels.instance }} is {{ $value | humanizeDuration }} behind.
          runbook_url: https://git.example/muster/docs/runbooks.md#musterauditlag

  # Notifications of Muster.
  - name: muster-notifications
    rules:
      - alert: MusterNotificationsFailing
        expr: >-
          max by (job, severity) (muster:incidents{alert="MusterNotificationsFailing",severity="critical"}) > 0
        annotations:
          summary: Critical notifications cannot be delivered
          description: >-
            {{ $value }} receivers of {{ $labels.job }} miss a critical incident.
          runbook_url: https://git.example/muster/docs/runbooks.md#musternotificationsfailing
      - alert: MusterNotificationsFailing
        expr: muster:notification_queue > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Notifications cannot be delivered
          description: >-
            {{ $value }} notifications of {{ $labels.job }} wait. A receiver rejects them, does not respond, or is
            disabled.
          runbook_url: https://git.example/muster/docs/runbooks.md#musternotificationsfailing
