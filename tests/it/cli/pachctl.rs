//! `muster license` and `muster enterprise`: exit code and output of all subcommands, as of pachctl
//! 2.11.6.
//!
//! Intended differences: an unknown subcommand is an error; an invalid context affects only the
//! commands that use it, so that `config` can correct it; errors name the invalid variable or
//! setting; gRPC codes are more specific where clients match no text; `last_heartbeat` has the
//! format of RFC 3339.

use expect_test::expect;

use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::replicas::Replicas;
use crate::support::transcript::Transcript;

#[test]
#[expect(clippy::too_many_lines, reason = "a transcript")]
fn d10_license_output_matches_pachctl() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let mut transcript = Transcript::new(&cli, &replicas);
    transcript
        .run("license get-state and more")
        .run("license list-clusters")
        .run("license add-cluster --id a --address h:1")
        .run_with("license activate", "")
        .run_with("license activate", "!\n")
        .run_with("license activate", "bnVsbA==\n")
        .run_with("license activate --no-register", &format!("{}\n", code()))
        .run("license list-clusters")
        .run_with("license activate", &format!("{}\n", code()))
        .run("license get-state")
        .run("license add-cluster --id a --address grpc://h:1 --secret given")
        .run("license add-cluster --id b --address h")
        .run("license add-cluster --id a --address h")
        .run("license add-cluster --address h")
        .run("license add-cluster --id c")
        .run("license update-cluster --id a --address moved:2 --user-address u:3 --cluster-deployment-id d")
        .run("license update-cluster --id a")
        .run("license update-cluster --id nobody --address h")
        .run("license list-clusters")
        .run("license delete-cluster --id b")
        .run("license delete-cluster --id nobody")
        .run("license delete-all")
        .run("license get-state")
        .run("license list-clusters x")
        .run("license activate --bogus");
    expect![[r#"
        E$ license get-state and more
        No Pachyderm Enterprise license is configured
        E$ license list-clusters
        E$ license add-cluster --id a --address h:1
        2| enterprise license is not valid - NONE
        exit 1
        $ license activate
        2| Enterprise key: could not read enterprise key: EOF
        exit 1
        $ license activate
        2| Enterprise key: Using enterprise context: test
        2| rpc error: code = InvalidArgument desc = error validating activation code: activation code is not base64 encoded
        exit 1
        $ license activate
        2| Enterprise key: Using enterprise context: test
        2| rpc error: code = InvalidArgument desc = error validating activation code: activation code is not valid JSON
        exit 1
        $ license activate --no-register
        2| Enterprise key: Using enterprise context: test
        2| Activated the license at SERVER.
        E$ license list-clusters
        $ license activate
        2| Enterprise key: Using enterprise context: test
        2| Activated the license at SERVER.
        E$ license get-state
        Pachyderm Enterprise token state: ACTIVE
        Expiration: 2099-01-31 22:13:42.101 +0000 UTC
        License: CODE

        E$ license add-cluster --id a --address grpc://h:1 --secret given
        Shared secret: given
        E$ license add-cluster --id b --address h
        Shared secret: SECRET
        E$ license add-cluster --id a --address h
        2| cluster ID is not unique
        exit 1
        E$ license add-cluster --address h
        2| no id provided for cluster
        exit 1
        E$ license add-cluster --id c
        2| no address provided for cluster
        exit 1
        E$ license update-cluster --id a --address moved:2 --user-address u:3 --cluster-deployment-id d
        2| Updated the cluster a at SERVER.
        E$ license update-cluster --id a
        2| No cluster fields were provided to the UpdateCluster RPC
        exit 1
        E$ license update-cluster --id nobody --address h
        2| no cluster is registered under the id "nobody"
        exit 1
        E$ license list-clusters
        id: a
        address: moved:2
        version: unknown
        auth_enabled: false
        last_heartbeat: <nil>
        ---
        id: b
        address: h
        version: unknown
        auth_enabled: false
        last_heartbeat: <nil>
        ---
        id: localhost
        address: grpc://localhost:1653
        version: 2.11.6
        auth_enabled: false
        last_heartbeat: TIME
        ---
        E$ license delete-cluster --id b
        2| Deleted the cluster b at SERVER.
        E$ license delete-cluster --id nobody
        2| Nothing was deleted: there is no cluster nobody at SERVER.
        E$ license delete-all
        All data deleted from license server.
        (no newline)
        E$ license get-state
        No Pachyderm Enterprise license is configured
        $ license list-clusters x
        2| expected 0 arguments, got 1
        2| 
        2| Usage: muster license list-clusters [OPTIONS]
        exit 1
        $ license activate --bogus
        2| Error: unknown flag: --bogus
        2| Usage: muster license activate [OPTIONS]
        2| 
        2| unknown flag: --bogus
        exit 1
    "#]].assert_eq(&transcript.text);
}

#[test]
#[expect(clippy::too_many_lines, reason = "most lines are one transcript")]
fn d26_enterprise_output_matches_pachctl() {
    let replicas = Replicas::start(1);
    let cli = Cli::connected(&replicas.pachd_address(0));
    let mut transcript = Transcript::new(&cli, &replicas);
    transcript
        .run("enterprise get-state")
        .run("enterprise heartbeat")
        .run("enterprise register --id self")
        .run_with("license activate --no-register", &format!("{}\n", code()))
        .run("enterprise register --id self --enterprise-server-address grpc://localhost:1653")
        .run("enterprise register --id self")
        .run("enterprise register")
        .run("enterprise register --id other --enterprise-server-address 127.0.0.1:1/path")
        .run("enterprise get-state and more")
        .run("enterprise get-state --enterprise")
        .run("enterprise heartbeat")
        .run("enterprise heartbeat --enterprise")
        .run("license delete-cluster --id self")
        .run("enterprise heartbeat")
        .run("enterprise get-state")
        .run("enterprise pause")
        .run("enterprise unpause")
        .run("enterprise pause-status")
        .run("license add-cluster --id pach-1 --address grpc://h:1")
        .run("license update-cluster --id pach-1 --user-address u:3 --cluster-deployment-id given")
        .run("enterprise sync-contexts and more")
        .run("config get context pach-1")
        .run("enterprise deactivate")
        .run("enterprise deactivate")
        .run("enterprise deactivate x")
        .run("enterprise get-state");
    expect![[r#"
        $ enterprise get-state
        No Pachyderm Enterprise token was found
        $ enterprise heartbeat
        2| could not sync with license server: rpc error: code = Unimplemented desc = cluster does not have enterprise features enabled
        exit 1
        E$ enterprise register --id self
        2| could not register pachd with the license service: rpc error: code = FailedPrecondition desc = enterprise license is not valid - NONE
        exit 1
        $ license activate --no-register
        2| Enterprise key: Using enterprise context: test
        2| Activated the license at SERVER.
        E$ enterprise register --id self --enterprise-server-address grpc://localhost:1653
        2| Registered the cluster self at SERVER.
        E$ enterprise register --id self
        2| could not register pachd with the license service: rpc error: code = Unimplemented desc = cluster ID is not unique
        exit 1
        E$ enterprise register
        2| could not register pachd with the license service: rpc error: code = InvalidArgument desc = no id provided for cluster
        exit 1
        E$ enterprise register --id other --enterprise-server-address 127.0.0.1:1/path
        2| could not register with the license server.: rpc error: code = InvalidArgument desc = could not parse the pachd address: pachd address should not include a path
        exit 1
        $ enterprise get-state and more
        Pachyderm Enterprise token state: ACTIVE
        Expiration: 2099-01-31 22:13:42.101 +0000 UTC
        E$ enterprise get-state --enterprise
        Pachyderm Enterprise token state: ACTIVE
        Expiration: 2099-01-31 22:13:42.101 +0000 UTC
        $ enterprise heartbeat
        2| Sent a heartbeat of the server at SERVER.
        E$ enterprise heartbeat --enterprise
        2| Sent a heartbeat of the server at SERVER.
        E$ license delete-cluster --id self
        2| Deleted the cluster self at SERVER.
        $ enterprise heartbeat
        2| Sent a heartbeat of the server at SERVER.
        $ enterprise get-state
        Pachyderm Enterprise token state: HEARTBEAT_FAILED
        Expiration: 2099-01-31 22:13:42.101 +0000 UTC
        E$ enterprise pause
        2| could not pause cluster: rpc error: code = FailedPrecondition desc = this pachd instance is not in a pausable mode
        exit 1
        E$ enterprise unpause
        2| could not unpause cluster: rpc error: code = FailedPrecondition desc = this pachd instance is not in an unpausable mode
        exit 1
        E$ enterprise pause-status
        unpaused
        E$ license add-cluster --id pach-1 --address grpc://h:1
        Shared secret: SECRET
        E$ license update-cluster --id pach-1 --user-address u:3 --cluster-deployment-id given
        2| Updated the cluster pach-1 at SERVER.
        E$ enterprise sync-contexts and more
        2| Stored a context for each cluster that is registered at SERVER.
        $ config get context pach-1
        {
          "source": "IMPORTED",
          "pachd_address": "grpc://u:3",
          "cluster_deployment_id": "given"
        }
        $ enterprise deactivate
        2| Deactivated the enterprise features at SERVER.
        $ enterprise deactivate
        2| Deactivated the enterprise features at SERVER.
        $ enterprise deactivate x
        2| expected 0 arguments, got 1
        2| 
        2| Usage: muster enterprise deactivate [OPTIONS]
        exit 1
        $ enterprise get-state
        No Pachyderm Enterprise token was found
    "#]].assert_eq(&transcript.text);
}
