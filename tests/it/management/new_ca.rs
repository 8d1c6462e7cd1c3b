//! `muster cluster ca`: an agent that is pinned to one CA follows Muster to another one.

use std::fs;

use super::administrator::Administrator;
use crate::support::authority::code;
use crate::support::cli::Cli;
use crate::support::process::Process;
use crate::support::replicas::{Replicas, Setup, muster};
use crate::support::test_pachd::TestPachd;
use crate::support::wait;

/// Restarts the replica, so that no connection of the previous certificate remains.
fn serve_certificate_of(admin: &mut Administrator, folder: &str) {
    let base = admin.replicas.folder().to_owned();
    for file in ["r0/api.crt", "r0/api.key"] {
        fs::copy(base.join(folder).join(file), base.join("tls").join(file)).unwrap();
    }
    admin
        .cli
        .set_variable("MUSTER_CA_CERT", base.join(folder).join("api-ca.crt").to_str().unwrap());
    admin.replicas.kill(0);
    admin.replicas.restart(0);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_agent_follows_an_announced_ca_and_no_mistake_cuts_it_off() {
    let setup = Setup { api_tls: true, ..Setup::with_flags(&["--heartbeat-grace=4s"]) };
    let replicas = Replicas::start_with(1, setup);
    replicas.make_certificates("new");
    replicas.make_certificates("stranger");
    let base = replicas.folder().display().to_string();
    let mut cli = Cli::new();
    cli.set_variable("MUSTER_ADDRESS", &format!("grpcs://localhost:{}", replicas.replica(0).grpc));
    cli.set_variable("MUSTER_CA_CERT", &format!("{base}/tls/api-ca.crt"));
    let mut admin = Administrator { replicas, cli };

    admin.cli.ok_with(&["license", "activate", "--no-register"], &format!("{}\n", code()));
    let pachd = TestPachd::start(12).await;
    admin.ok(&format!("cluster create a --cluster {} --no-login --yes", pachd.address));
    let folder = admin.cli.home().join("muster-a");
    let mut command = muster();
    command.current_dir(&folder).args(["agent", "--listen=127.0.0.1:0", "--interval=500ms"]);
    command.args(["--credentials=credentials.json", "--cluster", &pachd.address]);
    let agent = Process::spawn("agent", &mut command, &folder.join("log"));
    admin.wait_json("cluster describe a", "/management/locks_applied", true);

    assert_eq!(admin.ok("cluster ca status"), "no CA is announced\n");
    admin.fails(&format!("cluster ca announce {base}/new/peer-ca.crt"), 2, "between replicas");
    admin.fails(&format!("cluster ca announce {base}/new/r0/api.crt"), 2, "is no CA");
    assert!(admin.ok(&format!("cluster ca announce {base}/new/api-ca.crt")).contains("1 ready"));

    // Muster still has the previous certificate.
    admin.fails("cluster ca finish --wait 0s", 7, "not ready");
    wait::until("the agent's refusal", || {
        admin.run("cluster ca status").out.find("with the announced CAs")
    });

    serve_certificate_of(&mut admin, "new");
    admin.wait_json("cluster ca status", "/ready", 1);
    admin.fails("cluster ca cancel", 1, "nothing was undone");
    assert_eq!(admin.json("cluster ca status")["finished"], true);
    drop(agent);
    let _agent = Process::spawn("agent", &mut command, &folder.join("log"));
    let token = pachd.sign_in("ann@x.example", &[]);
    admin.lock("ann@x.example");
    assert!(!pachd.is_valid(&token));

    serve_certificate_of(&mut admin, "stranger");
    admin.wait_json("cluster ca status", "/clusters/0/reason", "its agent does not report");
}
