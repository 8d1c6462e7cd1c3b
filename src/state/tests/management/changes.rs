//! Several changes in one log entry.

use muster_log::command::Kind;
use muster_log::{ApplyChanges, Command, ModifyRoleBinding};
use muster_state::command::{grows_state, setting_may_own};
use muster_state::level;

use super::{World, command, format_reply};

const NEW: &str = "policy new for=group:a roles=repoReader";

/// Returns the reply, and the names of the policies afterward.
fn apply(world: &mut World, steps: &[&str], caller: &str, version: &str) -> (String, Vec<String>) {
    let mut entry = command(&format!("policies-confirm as={caller}"));
    let step = |line: &&str| Command { kind: command(line).kind, ..Command::default() };
    let changes = ApplyChanges {
        steps: steps.iter().map(step).collect(),
        if_version: version.to_owned(),
        caller: entry.caller.clone(),
        ..ApplyChanges::default()
    };
    entry.kind = Some(changes.into());
    let reply = format_reply(&world.replica.apply(&entry));
    let policies = world.replica.state.management().policies().iter();
    (reply, policies.map(|it| it.definition.name.clone()).collect())
}

#[test]
fn all_steps_take_effect_or_none() {
    let mut world = World::at_level(level::NEWEST);
    let outdated = world.replica.state.configuration_version();
    world.check("policy old for=group:a roles=repoReader as=root => done");
    let version = world.replica.state.configuration_version();

    let rename = ["policy-remove old", NEW];
    for (steps, caller, version) in [
        (&["policy-remove old", NEW, "policy-remove unknown"][..], "root", &version),
        (&rename, "member", &version),
        (&rename, "root", &outdated),
    ] {
        let (reply, policies) = apply(&mut world, steps, caller, version);
        assert!(reply.starts_with("rejected") && policies == ["old"], "{reply} {policies:?}");
    }
    assert_eq!(apply(&mut world, &rename, "root", &version), ("done".into(), vec!["new".into()]));
}

#[test]
fn level_12_has_no_such_entry() {
    let mut world = World::at_level(12);
    let version = world.replica.state.configuration_version();
    let (reply, policies) = apply(&mut world, &[NEW], "root", &version);
    assert!(reply.starts_with("rejected") && policies.is_empty(), "{reply}");
}

#[test]
fn withdrawals_and_the_history_need_level_13() {
    for (level, outcome) in [(12, "rejected"), (level::NEWEST, "done")] {
        let mut world = World::at_level(level);
        world.run_line("enroll lab agent=a secret=s as=root");
        for line in
            ["access-facts lab for=user:ann as=internal", "withdraw user:ann to=user:bob as=root"]
        {
            assert!(world.run_line(line).starts_with(outcome), "{line}");
        }
        assert!(world.run_line("withdraw user:ann as=member").starts_with("rejected"));
        assert_eq!(world.sync("lab").withdrawals.len(), usize::from(level == level::NEWEST));
    }
}

#[test]
fn a_batch_has_the_properties_of_its_steps() {
    let properties = |steps: Vec<Kind>| {
        let steps =
            steps.into_iter().map(|kind| Command { kind: Some(kind), ..Command::default() });
        let batch = ApplyChanges { steps: steps.collect(), ..ApplyChanges::default() }.into();
        (grows_state(&batch), setting_may_own(&batch))
    };
    let kind = |line| command(line).kind.unwrap();
    let roles = |roles: &[&str]| {
        let roles = roles.iter().map(|role| (*role).to_owned()).collect();
        Kind::from(ModifyRoleBinding { roles, ..ModifyRoleBinding::default() })
    };

    assert_eq!(properties(vec![kind("policy-remove old")]), (false, false));
    assert_eq!(properties(vec![kind("policy-remove old"), kind(NEW)]), (true, false));
    assert_eq!(properties(vec![kind("policy-remove old"), roles(&[])]), (false, true));
    assert_eq!(properties(vec![roles(&["onCall"])]), (true, true));
    let release = vec![kind(NEW), kind("withdraw user:ann to=user:bob"), roles(&["onCall"])];
    assert_eq!(properties(release), (false, true));
}
