//! The commands with which containers and scripts wait for replicas.

use crate::support::cli::Cli;
use crate::support::provider::Browser;
use crate::support::replicas::{Replicas, Setup};
use crate::support::wait;

#[test]
fn health_and_status_follow_the_start_of_a_group() {
    let mut replicas = Replicas::prepare(2, Setup { api_tls: true, ..Setup::default() });
    let ops = format!("--ops-listen=0.0.0.0:{}", replicas.replica(0).ops);
    let address = format!("--address=grpcs://127.0.0.1:{}", replicas.replica(0).grpc);
    let folder = replicas.folder().to_owned();
    let status = |name: &str, flags: &[&str]| {
        let certificate = format!("--server-cert={}/tls/{name}/api.crt", folder.display());
        Cli::new().run(&[&["status", &address, &certificate], flags].concat())
    };
    let cli = Cli::new();
    assert!(cli.fails(&["health", "live", &ops]).contains("Connection refused"));
    assert_eq!(status("r0", &["--wait=1ms"]).code, 8);

    std::thread::scope(|scope| {
        let waiting = scope.spawn(|| status("r0", &["--wait", "2m", "--voters=2"]));
        replicas.launch(0);
        wait::until("the live probe", || {
            (cli.run(&["health", "live", &ops]).code == 0).then_some(())
        });
        assert!(cli.fails(&["health", &ops, "--timeout=1m"]).contains("has not started yet"));
        assert!(!waiting.is_finished());
        replicas.launch(1);
        let ran = waiting.join().unwrap();
        assert!(ran.code == 0 && ran.out.contains("2 of 2 voters"), "{ran:?}");
    });
    replicas.wait_ready();
    wait::until("the ready probe", || (cli.run(&["health", &ops]).out == "ok\n").then_some(()));
    wait::until("the missing voter", || {
        let ran = status("r0", &["--wait=1ms", "--voters=3"]);
        (ran.code == 7 && ran.err.contains("has 2 of 3 voters")).then_some(())
    });
    // The same CA has issued it.
    let ran = status("r1", &[]);
    assert!(ran.code != 0 && ran.err.contains("is not trusted"), "{ran:?}");
}

#[tokio::test]
async fn the_bare_address_leads_browsers_to_the_console_and_answers_probes() {
    let address = format!("127.0.0.1:{}", crate::support::ports::free());
    let _replicas = Replicas::start_with(1, Setup::with_flags(&["--login-listen", &address]));
    let (mut browser, url) = (Browser::default(), format!("http://{address}/"));
    let page = browser.request(&url, None, &[("accept", "text/html,*/*")]).await;
    assert!(page.location.ends_with("/console"), "{page:?}");
    assert_eq!(browser.request(&url, None, &[("accept", "*/*")]).await.body, "ok\n");
}
