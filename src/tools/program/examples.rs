//! The examples in the help of the most used commands. A test parses each of them.

use clap::Command;

const EXAMPLES: &[&str] = &[
    "init --url http://localhost:31660",
    "init --url https://muster.example --replica a.example,b.example,c.example --proxy 10.0.0.5 --backup-to s3://backups/muster",
    "install a.tar --restore latest",
    "tls renew installation",
    "fleet enrollment-token create --cluster payroll --reusable --tier production > enrollment-token",
    "login https://muster.example --ca-cert api-ca.crt",
    "login grpcs://test.example:31650 --context test --token-file root-token",
    "login muster.example --device",
    "login https://muster.example --job deploy",
    "token --job nightly --cluster payroll --job-token-file /var/run/secrets/muster/token",
    "logout --context test",
    "whoami -o json",
    "status",
    "status --wait=2m --voters 3",
    "doctor --ignore tls -o json",
    "backup list",
    "backup test --from s3://backups/muster --data-key-file data-key --backup-key-file backup-key",
    "console --context test",
    "license activate < license.txt",
    "license get-state -o json",
    "fleet list --selector team=data",
    "fleet list --watch",
    "fleet describe payroll",
    "fleet enroll payroll --cluster grpcs://payroll.example:30650 --tier production",
    "fleet rotate-secrets payroll",
    "fleet ca announce tls-new/api-ca.crt",
    "fleet ca announce --public",
    "fleet access --all --refresh -o csv",
    "fleet delete payroll --dry-run",
    "fleet set payroll --tier production --region eu",
    "fleet set payroll --mute --for 12h",
    "fleet label payroll team=data",
    "fleet events --follow",
    "fleet report -o csv > availability.csv",
    "fleet maintenance start payroll --until 08:00",
    "fleet maintenance start upgrade --selector tier=staging --for 2h",
    "fleet maintenance list",
    "fleet maintenance end upgrade",
    "fleet policy set readers --selector team=data --principal group:data --role repoReader",
    "fleet policy set staging --selector tier=staging --principal user:ann@example.com --role repoReader",
    "fleet policy list",
    "fleet policy describe readers",
    "fleet policy remove readers",
    "fleet access user:ann@example.com",
    "incident list -o json",
    "incident describe 12",
    "incident ack 12 --note restarting",
    "notification add webhook ops https://hooks.example/muster",
    "notification add slack ops https://hooks.slack.com/services/T000/B000/XXXX",
    "notification test ops",
    "notification list",
    "user list example.com",
    "user describe ann",
    "user release ann@example.com",
    "directory describe company",
    "directory approve company",
    "auth lock ann@example.com --wait 1m",
    "auth list-locks",
    "auth describe-lock ann@example.com",
    "auth unlock ann@example.com",
    "auth set enterprise clusterAdmin group:platform",
    "idp create-connector --config ldap.yaml",
    "idp update-connector --config ldap.yaml",
    "idp check-connector company --user ann",
    "audit list --since 24h",
    "audit list --rpc role --since 168h",
    "apply -f fleet.yaml --dry-run",
    "diff -f fleet.yaml",
    "export > fleet.yaml",
    "replica list --address grpcs://a.example:31650,grpcs://b.example:31650",
    "replica status",
    "snapshot save muster.snap",
];

/// `path` is the name of the command, such as `fleet list`.
pub(crate) fn add(command: Command, path: &str) -> Command {
    let is_for_command = |example: &&str| {
        example.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let examples: Vec<&str> = EXAMPLES.iter().copied().filter(is_for_command).collect();
    if examples.is_empty() {
        return command;
    }

    let earlier = command.get_after_help().map(|text| format!("{text}\n\n")).unwrap_or_default();
    command.after_help(format!("{earlier}Examples:\n  muster {}", examples.join("\n  muster ")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_example_is_valid_and_in_the_help_of_its_command() {
        let mut program = crate::program::definitions();
        for example in EXAMPLES {
            let line = format!("muster {example}");
            let words = line.split(' ').take_while(|word| !["<", ">"].contains(word));
            if let Err(error) = program.try_get_matches_from_mut(words) {
                panic!("{line}: {error}");
            }

            let command = example
                .split(' ')
                .fold(&program, |command, word| command.find_subcommand(word).unwrap_or(command));
            assert!(command.get_after_help().unwrap().to_string().contains(&line), "{line}");
        }
    }
}
