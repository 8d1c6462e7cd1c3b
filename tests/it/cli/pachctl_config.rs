//! `muster config`, `connect` and `version`: exit code and output, as of pachctl 2.11.6.

use expect_test::expect;

use crate::support::cli::Cli;
use crate::support::replicas::Replicas;
use crate::support::transcript::Transcript;

#[test]
#[expect(clippy::too_many_lines, reason = "a transcript")]
fn config_connect_and_version_output_matches_pachctl() {
    let replicas = Replicas::start(1);
    let cli = Cli::new();
    let mut transcript = Transcript::new(&cli, &replicas);
    let server = replicas.pachd_address(0);
    transcript
        .run("config get active-context")
        .run("config get active-enterprise-context")
        .run("version --client-only")
        .run("version --client-only --raw")
        .run_with("config set context es", &format!("{{\"pachd_address\": \"{server}\"}}"))
        .run_with("config set context es", "{}")
        .run_with("config set context b", "x")
        .run_with("config set context b", "{\"bogus\": 1}")
        .run_with("config set context b", "{\"pachd_address\": \"ftp://h\"}")
        .run_with("config set context b", "{\"pachd_address\": \"h/\"}")
        .run_with(
            "config set context b",
            "{\"source\": \"IMPORTED\", \"pachdAddress\": \"https://h\"}",
        )
        .run("config get context b")
        .run("config update context b --pachd-address grpcs://h:443 --project p")
        .run("config get context b")
        .run_with("config set context b --overwrite", "{\"pachd_address\": \"b\"}")
        .run("config get context b")
        .run("config get context nobody")
        .run("config set active-context nobody")
        .run("config set active-enterprise-context nobody")
        .run("config set active-context es")
        .run("config list context")
        .run("config set active-enterprise-context b")
        .run("config list context")
        .run("config get active-enterprise-context")
        .run("config update context --namespace n")
        .run("config update context es --namespace=")
        .run("config update context es --project p --server-cas !!")
        .run("config get context es")
        .run("enterprise get-state")
        .run("config update context es --server-cas= --remove-cluster-deployment-id")
        .run("config update context nobody --namespace n")
        .run("config update context a b")
        .run("config delete context es")
        .run("config delete context nobody")
        .run("config delete context b")
        .run("license list-clusters")
        .run("config get metrics")
        .run("config set metrics maybe")
        .run("config set metrics false")
        .run("config get metrics")
        .run("config set metrics")
        .run("config import-kube es")
        .run(&format!("connect {server} --alias two"))
        .run(&format!("connect {server} --alias two"))
        .run("connect foo://h")
        .run("connect")
        .run("version")
        .run("version --raw")
        .run("version --raw -o yaml")
        .run("version -o json")
        .run("version --timeout abc")
        .run("version --compare")
        .run("version x")
        .run("connect 127.0.0.1:1")
        .run("version --timeout 200ms")
        .run("license get-state --rpc-timeout 200ms");
    expect![[r#"
        $ config get active-context
        default
        $ config get active-enterprise-context
        default
        $ version --client-only
        2.11.6
        $ version --client-only --raw
        {
          "major": 2,
          "minor": 11,
          "micro": 6
        }
        (no newline)
        $ config set context es
        2| Stored the context es.
        $ config set context es
        2| context 'es' already exists, use `--overwrite` if you wish to replace it
        exit 1
        $ config set context b
        2| malformed context: proto: syntax error (line 1:1): invalid value x
        exit 1
        $ config set context b
        2| malformed context: proto: (line 1:2): unknown field "bogus"
        exit 1
        $ config set context b
        2| unrecognized scheme in pachd address: ftp
        exit 1
        $ config set context b
        2| pachd address should not include a path
        exit 1
        $ config set context b
        2| Stored the context b.
        $ config get context b
        {
          "source": "IMPORTED",
          "pachd_address": "grpcs://h:30650"
        }
        $ config update context b --pachd-address grpcs://h:443 --project p
        2| Updated the context b.
        $ config get context b
        {
          "source": "IMPORTED",
          "pachd_address": "grpcs://h:443",
          "project": "p"
        }
        $ config set context b --overwrite
        2| Stored the context b.
        $ config get context b
        {
          "pachd_address": "grpc://b:30650"
        }
        $ config get context nobody
        2| context does not exist: nobody
        2|   try:   one of: b, default, es
        exit 1
        $ config set active-context nobody
        2| context does not exist: nobody
        2|   try:   one of: b, default, es
        exit 1
        $ config set active-enterprise-context nobody
        2| context does not exist: nobody
        2|   try:   one of: b, default, es
        exit 1
        $ config set active-context es
        2| The active context is es.
        $ config list context
        ACTIVE	NAME
        	b
        	default
        *	es
        2| Using enterprise context: es
        $ config set active-enterprise-context b
        2| The enterprise context is b. The active context stays es.
        $ config list context
        ACTIVE	NAME
        E	b
        	default
        *	es
        $ config get active-enterprise-context
        b
        $ config update context --namespace n
        editing the currently active context "es"
        2| Updated the context es.
        $ config update context es --namespace=
        2| Updated the context es.
        $ config update context es --project p --server-cas !!
        2| Updated the context es.
        $ config get context es
        {
          "pachd_address": "SERVER",
          "server_cas": "!!",
          "cluster_deployment_id": DEPLOYMENT
          "project": "p"
        }
        $ enterprise get-state
        2| must set pachd_address to grpcs://... if server_cas is set
        exit 1
        $ config update context es --server-cas= --remove-cluster-deployment-id
        2| Updated the context es.
        $ config update context nobody --namespace n
        2| context does not exist: nobody
        2|   try:   one of: b, default, es
        exit 1
        $ config update context a b
        2| expected 0 to 1 arguments, got 2
        2| 
        2| Usage: muster config update context [OPTIONS] [NAME]
        exit 1
        $ config delete context es
        2| cannot delete an active context
        exit 1
        $ config delete context nobody
        2| context does not exist: nobody
        2|   try:   one of: b, default, es
        exit 1
        $ config delete context b
        2| Deleted the context b.
        $ license list-clusters
        2| pachctl config error: pachctl's active enterprise context is "b", but no context named "b" has been configured.
        2| 
        2| You can fix your config by setting the active context like so: muster config set active-enterprise-context <context>
        exit 1
        $ config get metrics
        true
        $ config set metrics maybe
        2| invalid argument; use either `true` or `false`
        exit 1
        $ config set metrics false
        2| Set metrics to false.
        $ config get metrics
        false
        $ config set metrics
        2| expected 1 arguments, got 0
        2| 
        2| Usage: muster config set metrics [OPTIONS] <VALUE>
        exit 1
        $ config import-kube es
        2| context 'es' already exists, use `--overwrite` if you wish to replace it
        exit 1
        $ connect SERVER --alias two
        New context 'two' created, will connect to Pachyderm at SERVER
        Context 'two' set as active
        $ connect SERVER --alias two
        Context 'two' set as active
        $ connect foo://h
        2| unrecognized scheme in pachd address: foo
        exit 1
        $ connect
        2| expected 1 arguments, got 0
        2| 
        2| Usage: muster connect [OPTIONS] <ADDRESS>
        exit 1
        $ version
        COMPONENT           VERSION             
        pachctl             2.11.6              
        pachd               2.11.6              
        2| muster 0.14.0
        $ version --raw
        {
          "major": 2,
          "minor": 11,
          "micro": 6
        }{
          "major": 2,
          "minor": 11,
          "micro": 6
        }
        (no newline)
        $ version --raw -o yaml
        major: 2
        minor: 11
        micro: 6
        major: 2
        minor: 11
        micro: 6
        $ version -o json
        {
          "muster": "0.14.0",
          "pachctl": "2.11.6",
          "pachd": "2.11.6"
        }
        $ version --timeout abc
        2| could not parse timeout duration "0s": time: invalid duration "abc"
        exit 1
        $ version --compare
        COMPONENT           VERSION             
        pachctl             2.11.6              
        pachd               2.11.6              
        2| muster 0.14.0
        $ version x
        2| expected 0 arguments, got 1
        2| 
        2| Usage: muster version [OPTIONS]
        exit 1
        $ connect 127.0.0.1:1
        New context '127.0.0.1:1' created, will connect to Pachyderm at grpc://127.0.0.1:1
        Context '127.0.0.1:1' set as active
        $ version --timeout 200ms
        COMPONENT           VERSION             
        pachctl             2.11.6              
        2| muster 0.14.0
        2| could not connect to pachd at "grpc://127.0.0.1:1": context deadline exceeded
        exit 1
        $ license get-state --rpc-timeout 200ms
        2| pachctl config error: pachctl's active enterprise context is "b", but no context named "b" has been configured.
        2| 
        2| You can fix your config by setting the active context like so: muster config set active-enterprise-context <context>
        exit 1
    "#]].assert_eq(&transcript.text);
}
