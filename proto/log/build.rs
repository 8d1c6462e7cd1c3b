use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use muster_proto_generate::{Result, compile, config};
use prost::Message as _;
use prost_types::FileDescriptorSet;
use prost_types::field_descriptor_proto::Label;

/// Messages with secrets. `lib.rs` implements `Debug` for them.
const SECRET: &[&str] = &[".muster.log.v1.License"];

/// The fields `*_us` that hold a length of time. All others hold a point in time.
const DURATIONS: &[&str] = &[
    "CountWrongPassword.interval",
    "DayTotals.down",
    "DayTotals.excused",
    "DayTotals.planned",
    "DayTotals.silent",
    "FailedCondition.tolerated",
    "FleetEvent.absence",
    "FleetEvent.duration",
    "Protection.period",
    "RestartLease.pause_max",
    "SilenceRecord.duration",
];

/// The points in time for which zero means that there is none.
const OPTIONAL_TIMES: &[&str] = &[
    "AccessPolicy.end",
    "Account.asserted",
    "Account.claimed",
    "Account.cluster_login",
    "Account.groups_removed",
    "Alarm.silence_ended",
    "ClientOwner.unused_until",
    "DirectoryStatus.displaced",
    "DirectoryStatus.left_first",
    "Disruption.recovering_since",
    "Downtime.end",
    "FailedDelivery.next",
    "GroupsClaim.claimed",
    "Incident.calm_since",
    "Incident.last_seen",
    "Incident.outage_start",
    "IssueUserToken.id_token_issued",
    "KnownUser.groups_seen",
    "ManagedCluster.dropped_policies",
    "ManagedCluster.enrolled",
    "ManagedCluster.lost_policies",
    "ManagedCluster.second_agent_seen",
    "ManagementCounters.rollback",
    "Person.asserted",
    "Person.claimed",
    "ReceiverRecord.failing_since",
    "ReceiverRecord.skipped",
    "RecipientRecord.failing_since",
    "RefreshRecord.lease_ends",
    "SyncReport.kept_policies",
    "UserLock.id_tokens_ended",
];

fn main() -> Result {
    let mut config = config(SECRET);
    config.bytes(["."]);
    config.message_attribute(".muster.log.v1.Protection", "#[derive(Eq)]");
    config.message_attribute(".muster.log.v1.AccessFact", "#[derive(PartialOrd, Ord)]");
    // The boxes keep each command and each heartbeat in memory small.
    config.boxed(".muster.log.v1.IssueCode.session");
    config.boxed(".muster.log.v1.Command.planned_request");
    config.boxed(".muster.log.v1.Beat.report");
    compile(&mut config, &["muster/log"], &[])?;

    let out = PathBuf::from(env::var_os("OUT_DIR").ok_or("cargo has not set OUT_DIR")?);
    let set = FileDescriptorSet::decode(fs::read(out.join("descriptors.bin"))?.as_slice())?;
    generate_names(&set, &out)?;
    generate_time_fields(&set, &out)
}

/// Writes the macros `with_command_names!` and `with_reply_names!`, which pass the names of all
/// messages in `Command` and `Reply` to another macro.
fn generate_names(set: &FileDescriptorSet, out: &Path) -> Result {
    let mut code = String::new();
    for envelope in set.file.iter().flat_map(|file| &file.message_type) {
        let macro_name = match envelope.name() {
            "Command" => "with_command_names",
            "Reply" => "with_reply_names",
            _ => continue,
        };
        let kinds = envelope.field.iter().filter(|field| field.oneof_index.is_some());
        let names = kinds.filter_map(|field| field.type_name().rsplit('.').next());
        let names: Vec<&str> = names.filter(|name| *name != "Rejection").collect();

        writeln!(code, "#[macro_export] macro_rules! {macro_name} {{")?;
        writeln!(code, "    ($callback:ident) => {{ $callback!({}); }};", names.join(", "))?;
        writeln!(code, "}}")?;
    }
    Ok(fs::write(out.join("names.rs"), code)?)
}

/// Writes a call of the macro in `time_fields.rs` for each single field whose name ends with `_us`.
fn generate_time_fields(set: &FileDescriptorSet, out: &Path) -> Result {
    let mut code = String::new();
    for message in set.file.iter().flat_map(|file| &file.message_type) {
        for field in message.field.iter().filter(|field| field.label() != Label::Repeated) {
            let Some(name) = field.name().strip_suffix("_us") else { continue };
            let message = message.name();
            let path = format!("{message}.{name}");
            let rust_type = if DURATIONS.contains(&path.as_str()) {
                "Duration"
            } else if field.proto3_optional() || OPTIONAL_TIMES.contains(&path.as_str()) {
                "Option<LogTime>"
            } else {
                "LogTime"
            };
            let methods = format!("{name}, set_{name}, with_{name}");
            writeln!(code, "time_field!({message}, {name}_us, {rust_type}, {methods});")?;
        }
    }
    Ok(fs::write(out.join("time_fields.rs"), code)?)
}
