//! The examples in the help of the most used commands. A test parses each of them.

use clap::Command;

const EXAMPLES: &[&str] = &[
    "init --url http://localhost:31660",
    "init --url https://muster.example --replica a.example,b.example,c.example --proxy 10.0.0.5 --backup-to s3://backups/muster",
    "init --kubernetes --url https://muster.example --image images.example/muster --connector connector.yaml --admin-group platform --backup-to s3://backups/muster",
    "install-secrets installation",
    "cluster enroll payroll --url https://payroll.example --tier production --namespace pachyderm",
    "install a.tar --restore latest",
    "tls renew installation",
    "cluster enrollment-token create --cluster payroll --reusable --tier production > enrollment-token",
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
    "backup create",
    "backup verify latest --from s3://backups/muster --backup-key-file backup-key",
    "backup test --from s3://backups/muster --data-key-file data-key --backup-key-file backup-key",
    "console --context test",
    "license activate < license.txt",
    "license describe -o json",
    "cluster list --selector team=data",
    "cluster list --unhealthy",
    "cluster list --watch",
    "cluster describe payroll",
    "cluster create payroll --cluster grpcs://payroll.example:30650 --tier production",
    "cluster rotate-secrets payroll",
    "cluster ca announce tls-new/api-ca.crt",
    "cluster ca announce --public",
    "access list --role clusterAdmin --selector tier=production",
    "access list group:data",
    "access list --refresh -o csv",
    "cluster delete payroll --dry-run",
    "cluster update payroll --tier production --region eu",
    "cluster label payroll team=data",
    "cluster events --follow",
    "cluster report payroll --month 2030-01",
    "cluster report -o csv > availability.csv",
    "silence create payroll --until 08:00",
    "silence create retired lab --permanent",
    "silence create upgrade --selector tier=staging --for 2h",
    "silence create patch-day --region eu --schedule '0 2 * * SAT' --for 4h --time-zone Europe/Berlin",
    "silence update upgrade --for 3h",
    "silence update patch-day --schedule '0 4 * * SAT'",
    "silence list",
    "silence end upgrade",
    "policy create readers --selector team=data --group data --role repoReader",
    "policy create staging --selector tier=staging --user ann@example.com --role repoReader --until friday",
    "policy create help --cluster payroll-us --user bob@example.com --role clusterAdmin --for 4h",
    "policy update staging --for 1w",
    "policy update staging --permanent",
    "policy list",
    "policy describe readers",
    "policy delete readers",
    "access describe user:ann@example.com",
    "incident list -o json",
    "incident describe 12",
    "incident describe payroll",
    "incident ack 12 --note restarting",
    "receiver create webhook ops https://hooks.example/muster",
    "receiver create slack ops https://hooks.slack.com/services/T000/B000/XXXX",
    "receiver create email ops smtp://mail.example:587 --from muster@example.com --to ops@example.com",
    "receiver update ops --min-severity critical",
    "receiver update pager --routing-key-file new-key",
    "receiver update ops --selector ''",
    "receiver test ops",
    "receiver list",
    "user list example.com",
    "user describe ann",
    "user release ann@example.com",
    "user reset-totp ann@example.com",
    "directory describe company",
    "directory approve company",
    "user lock ann@example.com --wait 1m",
    "user list-locks",
    "access token list --created-by ann@example.com",
    "access token revoke 3f9a1c07d2e84b65",
    "user describe-lock ann@example.com",
    "user unlock ann@example.com",
    "auth set enterprise clusterAdmin group:platform",
    "connector create --config ldap.yaml",
    "connector update --config ldap.yaml",
    "connector check company --user ann",
    "audit list --since 24h",
    "audit list --rpc role --since 168h",
    "audit list --user ann@example.com --limit 0 -o csv",
    "apply -f fleet.yaml --dry-run",
    "diff -f fleet.yaml",
    "export > fleet.yaml",
    "replica list --address grpcs://a.example:31650,grpcs://b.example:31650",
    "replica describe",
    "snapshot save muster.snap",
];

/// `path` is the name of the command, such as `cluster list`.
pub(crate) fn add(command: Command, path: &str) -> Command {
    let is_for_command = |example: &&str| {
        example.strip_prefix(path).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
    };
    let examples: Vec<&str> = EXAMPLES.iter().copied().filter(is_for_command).collect();
    if examples.is_empty() {
        return command;
    }

    let earlier = command.get_after_help().map_or_default(|text| format!("{text}\n\n"));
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
            let words = line.split('\'').enumerate().flat_map(|(at, part)| {
                let is_quoted = at % 2 == 1;
                if is_quoted { vec![part] } else { part.split_whitespace().collect() }
            });
            let words = words.take_while(|word| !["<", ">"].contains(word));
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
