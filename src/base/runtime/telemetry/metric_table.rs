//! The table of all metrics. The descriptions in `/metrics` and the reference are made from it.

use self::MetricKind::{Counter, Gauge, Histogram};

#[derive(Clone, Copy, Debug)]
pub enum MetricKind {
    Counter,
    Gauge,
    Histogram,
}

#[derive(Debug)]
pub struct Metric {
    pub name: &'static str,
    pub kind: MetricKind,
    pub labels: &'static [&'static str],
    pub meaning: &'static str,
}

const fn metric(
    name: &'static str,
    kind: MetricKind,
    labels: &'static [&'static str],
    meaning: &'static str,
) -> Metric {
    Metric { name, kind, labels, meaning }
}

/// Gives the descriptions to the installed recorder.
pub(super) fn describe() {
    for &Metric { name, kind, meaning, .. } in METRICS.iter().flat_map(|(_, metrics)| *metrics) {
        match kind {
            Counter => metrics::describe_counter!(name, meaning),
            Gauge => metrics::describe_gauge!(name, meaning),
            Histogram => metrics::describe_histogram!(name, meaning),
        }
    }
}

/// The subjects, each with its metrics. Tests compare the table with the code that records them.
#[rustfmt::skip]
pub static METRICS: &[(&str, &[Metric])] = &[
    ("Replica", &[
        metric("muster_build_info", Gauge, &["version"], "Always 1; the label has the version"),
        metric("muster_config_reloads_total", Counter, &["result"], "Reloads of the configuration: `ok`, `failed`"),
        metric("muster_start_timestamp_seconds", Gauge, &[], "When this process started"),
        metric("muster_config_restart_needed", Gauge, &[], "Changed settings that need a restart, as of the last reload"),
        metric("muster_replica_problem", Gauge, &["problem"], "1 for each problem that this replica has"),
        metric("muster_task_restarts_total", Counter, &["task"], "Restarts of a task after a panic"),
        metric("muster_actor_queue_length", Gauge, &["actor"], "Messages that an actor has received and not answered yet"),
        metric("muster_actor_handling_seconds", Histogram, &["actor"], "Time from the arrival of a message at an actor to its answer"),
        metric("muster_clock_skew_seconds", Gauge, &[], "Seconds by which this machine's clock is behind the group's time, or 0"),
        metric("muster_disk_free_bytes", Gauge, &[], "Free space on the disk of the data directory"),
        metric("muster_disk_total_bytes", Gauge, &[], "Size of the disk of the data directory"),
        metric("muster_state_objects", Gauge, &["kind"], "Objects in the replicated state: `clusters`, `tokens`, `memberships` (principals in groups)"),
        metric("muster_log_lines_dropped_total", Counter, &[], "Log lines dropped because standard error was not read"),
    ]),
    ("Group", &[
        metric("muster_raft_has_leader", Gauge, &[], "1 if this replica knows a leader"),
        metric("muster_raft_is_leader", Gauge, &[], "1 if this replica is the leader"),
        metric("muster_raft_leader_changes_total", Counter, &[], "Leader changes that this replica has seen; the first leader after its start is no change"),
        metric("muster_leaderless_seconds_total", Counter, &[], "Time without a known leader"),
        metric("muster_raft_failure_tolerance", Gauge, &[], "Voters that can fail without a loss of the quorum; NaN except at the leader"),
        metric("muster_raft_members", Gauge, &["role", "state"], "Members by role (`voter`, `observer`) and state (`alive`, `silent`); complete only at the leader"),
        metric("muster_raft_peer_lag_entries", Gauge, &["peer"], "Log entries that a peer is behind; leader only"),
        metric("muster_raft_peer_last_contact_seconds", Gauge, &["peer"], "Time since the last message from a peer; leader only"),
        metric("muster_bootstrap_missing_peers", Gauge, &[], "Initial replicas that have not responded yet during the first start"),
    ]),
    ("Raft log", &[
        metric("muster_raft_term", Gauge, &[], "Current Raft term"),
        metric("muster_raft_last_log_index", Gauge, &[], "Index of the last entry in the log"),
        metric("muster_raft_commit_index", Gauge, &[], "Index of the last committed entry"),
        metric("muster_raft_applied_index", Gauge, &[], "Index of the last applied entry"),
        metric("muster_raft_log_size_bytes", Gauge, &[], "Size of the log on disk"),
        metric("muster_raft_fsync_duration_seconds", Histogram, &[], "Time to write and sync the log"),
        metric("muster_raft_apply_duration_seconds", Histogram, &[], "Time to apply a batch of entries"),
        metric("muster_raft_proposals_total", Counter, &["kind", "result"], "Writes that this replica has proposed; the kind `wish` is a membership change"),
        metric("muster_raft_propose_duration_seconds", Histogram, &["kind"], "Time from a proposal to its result"),
        metric("muster_raft_read_index_duration_seconds", Histogram, &[], "Time to confirm a linearizable read"),
        metric("muster_raft_snapshots_total", Counter, &["direction", "result"], "Snapshots by direction (`save`, `receive`) and result (`ok`, `failed`, `refused`)"),
        metric("muster_raft_snapshot_duration_seconds", Histogram, &["direction"], "Time to save a snapshot"),
        metric("muster_raft_snapshot_size_bytes", Gauge, &[], "Size of the last saved snapshot"),
    ]),
    ("Peers", &[
        metric("muster_peer_refusals_total", Counter, &["side", "reason"], "Rejected connections between replicas"),
        metric("muster_peer_bad_frames_total", Counter, &[], "Connections to the peer port that were closed after invalid data"),
        metric("muster_peer_sent_bytes_total", Counter, &["lane"], "Bytes sent to peers, by lane: `control`, `bulk`"),
        metric("muster_peer_traffic_bytes_total", Counter, &["peer", "peer_region"], "Bytes of messages sent to each peer, without TLS and TCP"),
        metric("muster_peer_uncompressed_bytes_total", Counter, &["peer", "peer_region"], "Bytes of messages to each peer before compression"),
        metric("muster_peer_round_trip_seconds", Gauge, &["peer"], "Round-trip time to each peer; NaN while the peer does not respond"),
        metric("muster_raft_election_timeout_seconds", Gauge, &[], "Election timeout in use"),
        metric("muster_peer_queue_full_total", Counter, &["lane"], "Messages not sent because the peer is too slow"),
        metric("muster_raft_messages_dropped_total", Counter, &[], "Received messages dropped because this replica is too slow"),
    ]),
    ("Clusters", &[
        metric("muster_clusters", Gauge, &["state", "region", "tier"], "Registered clusters: `healthy`, `pending`, `recovering`, `late`, `missing`, `lost`"),
        metric("muster_clusters_alerted", Gauge, &["state", "region", "tier"], "Clusters with an incident because their heartbeats are missing: `missing`, `lost`, or `pending` for too long; not those that are muted or in maintenance"),
        metric("muster_clusters_down", Gauge, &["state", "region", "tier", "component", "severity"], "Clusters with an incident about a failure that their agent has reported, by the last `component` that notified. Those that are `missing` or `lost` also count in `muster_clusters_alerted`"),
        metric("muster_clusters_absent", Gauge, &["region", "tier", "severity"], "Clusters with an incident about missing heartbeats, except those that are unobserved or count in `muster_clusters_down`"),
        metric("muster_cluster_conditions", Gauge, &["condition", "component", "region"], "Clusters that are `up`, `down` with a failing `component`, `unknown`, or not up during a maintenance (`planned`)"),
        metric("muster_clusters_overlay", Gauge, &["overlay"], "Clusters that are in `maintenance`, `muted` or `flapping`, or have a `suppressed` problem or a `rejected` secret"),
        metric("muster_cluster_transitions_total", Counter, &["from", "to"], "Changes of the state of clusters, by previous and new state"),
        metric("muster_region_disrupted", Gauge, &["region"], "1 while most clusters of the region have problems"),
        metric("muster_fleet_disrupted", Gauge, &[], "1 while most clusters of the fleet have problems"),
        metric("muster_disruptions", Gauge, &["scope", "region", "severity"], "1 for each open disruption of the `fleet` or of a `region`"),
        metric("muster_fleet_metrics_current", Gauge, &[], "0 after a start, while the numbers of clusters and incidents may be outdated"),
        metric("muster_fleet_events", Gauge, &[], "Sequence number of the newest event of the fleet"),
        metric("muster_cluster_versions", Gauge, &["version"], "Registered clusters by version: the 20 most frequent, and all others as `other`"),
        metric("muster_cluster_heartbeat_age_clusters", Gauge, &["bracket", "region"], "Clusters by the age of their last heartbeat; the bracket is the maximum age in seconds"),
        metric("muster_heartbeats_total", Counter, &["result"], "Heartbeats from clusters: `ok`, `bad_secret`, `limited`, `quarantined`, `unavailable`, `error`"),
        metric("muster_heartbeat_duration_seconds", Histogram, &["result"], "Time to process a heartbeat"),
        metric("muster_heartbeat_batch_size", Histogram, &[], "Heartbeats in one log entry"),
        metric("muster_heartbeat_batch_wait_seconds", Histogram, &[], "Time that the first heartbeat of a batch waited before it was proposed"),
        metric("muster_restore_quarantined", Gauge, &[], "1 until a restore is confirmed"),
        metric("muster_restore_unknown_clusters", Gauge, &[], "Unknown clusters that have sent heartbeats since the restore"),
    ]),
    ("License", &[
        metric("muster_license_state", Gauge, &["state"], "1 for the current state of the license, 0 for the others: `none`, `active`, `grace`, `expired`"),
        metric("muster_license_expiry_timestamp_seconds", Gauge, &[], "Expiry time of the license; 0 without a license"),
        metric("muster_license_end_timestamp_seconds", Gauge, &[], "End of the license's grace period; 0 without a license"),
        metric("muster_license_code_closed", Gauge, &[], "1 while this replica has no key that decrypts the activation code"),
    ]),
    ("API and logins", &[
        metric("muster_grpc_requests_total", Counter, &["service", "method", "code"], "gRPC requests"),
        metric("muster_grpc_request_duration_seconds", Histogram, &["service", "method", "code"], "Duration of gRPC requests"),
        metric("muster_rate_limited_total", Counter, &["lane"], "Requests rejected by a concurrency or rate limit; the lane is the name of the limit"),
        metric("muster_connections", Gauge, &["listener"], "Open connections: `api`, `login`, `identity`, `ops`, `peer`"),
        metric("muster_connections_refused_total", Counter, &["listener", "limit"], "Connections rejected at the connection limit of a `listener` or an `address`"),
        metric("muster_tls_handshake_wait_seconds", Histogram, &["listener"], "Time that a client's TLS handshake waited for its turn; waits of several seconds mean that more clients connect than the replica can serve"),
        metric("muster_tls_handshakes_total", Counter, &["listener", "result"], "TLS handshakes of `api`, `shared`, `login`, `identity` and `peer`: `ok`, `failed`, `late` (timeout)"),
        metric("muster_tls_reloads_total", Counter, &["listener", "result"], "Certificate reloads of `api`, `shared` and `peer`: `ok`, `failed`"),
        metric("muster_tls_certificate_expiry_timestamp_seconds", Gauge, &["listener"], "Expiry time of the certificate in use"),
        metric("muster_tls_certificate_lifetime_seconds", Gauge, &["listener"], "Time from the start to the expiry of the listener's certificate"),
        metric("muster_login_callbacks_total", Counter, &["outcome"], "Login callbacks from an external identity provider"),
        metric("muster_provider_logins_total", Counter, &["outcome"], "Logins at the built-in identity provider"),
        metric("muster_backchannel_logouts_total", Counter, &["outcome"], "Logout notifications sent to applications: `delivered`, `failed`"),
        metric("muster_connector_up", Gauge, &["connector", "type"], "1 if this replica's last check of the connector's identity provider has succeeded"),
        metric("muster_connector_certificate_expiry_timestamp_seconds", Gauge, &["connector", "type"], "Expiry time of the connector's certificate, after which its logins fail"),
        metric("muster_directory_last_check_timestamp_seconds", Gauge, &["connector"], "Start of the last complete check of all users and their groups with `followDirectory`; 0 before the first"),
        metric("muster_directory_held_removals", Gauge, &["connector"], "Removals of access that are waiting for approval because of a mass removal"),
        metric("muster_scim_last_request_timestamp_seconds", Gauge, &["connector"], "Last SCIM request with a valid token, to the minute; 0 before the first"),
        metric("muster_scim_requests_total", Counter, &["status"], "SCIM requests by their HTTP status"),
        metric("muster_expired_tokens_forgotten_total", Counter, &[], "Expired tokens that were deleted"),
        metric("muster_revoked_tokens_forgotten_total", Counter, &[], "Revoked tokens that were deleted"),
        metric("muster_id_conflicts_total", Counter, &["kind"], "Attempts to create a `cluster` or an OIDC `client` with the ID of another one"),
    ]),
    ("Backups", &[
        metric("muster_backups_total", Counter, &[], "Scheduled backups that this replica has written as the leader"),
        metric("muster_backup_failures_total", Counter, &["operation"], "Failed attempts: `backup`, `retention`"),
        metric("muster_backup_due_timestamp_seconds", Gauge, &[], "Scheduled time of the first backup that this replica has not verified; use the maximum of all replicas"),
        metric("muster_backup_last_success_timestamp_seconds", Gauge, &[], "Time of the newest backup that this replica has verified; use the maximum of all replicas"),
        metric("muster_backup_size_bytes", Gauge, &[], "Size of the newest verified backup"),
        metric("muster_backup_duration_seconds", Gauge, &[], "Time to write and verify the last backup"),
    ]),
    ("Audit log", &[
        metric("muster_audit_records", Gauge, &[], "Audit records stored in the group"),
        metric("muster_audit_last_sequence", Gauge, &[], "Sequence number of the newest audit record"),
        metric("muster_audit_records_total", Counter, &["sink"], "Audit records written to the `file` of `--audit-file`"),
        metric("muster_audit_lag_records", Gauge, &[], "Audit records not yet written to the file"),
        metric("muster_audit_lag_seconds", Gauge, &[], "Age of the oldest record not yet written to the file"),
        metric("muster_audit_failures_total", Counter, &["sink"], "Failed writes to the audit file"),
        metric("muster_audit_dropped_total", Counter, &["sink"], "Requests that are missing from the audit log (`log`) or its file (`file`)"),
    ]),
    ("Notifications", &[
        metric("muster_incidents", Gauge, &["alert", "severity", "acknowledged"], "Open incidents, by the name of their alert; `acknowledged` is `true` or `false`"),
        metric("muster_notifications_total", Counter, &["receiver_kind", "result"], "Requests to a `webhook`, `alertmanager`, `slack`, `teams`, `pagerduty`, `email` or `watchdog` receiver: `ok`, `error`; leader only"),
        metric("muster_notification_queue", Gauge, &[], "Notifications that receivers have not accepted yet, including failed deliveries"),
    ]),
];
