//! The notifications of a replica, received like systemd does. `tests/packages` checks the units.

use std::fs;
use std::os::unix::net::UnixDatagram;
use std::time::Instant;

use crate::support::replicas::{Replicas, Setup};
use crate::support::{http, wait};

struct ServiceManager {
    socket: UnixDatagram,
    /// All lines that were received.
    lines: Vec<String>,
    /// The number of lines that a wait has passed.
    seen: usize,
}

impl ServiceManager {
    /// Starts the first replica with a watchdog and the settings in `muster.toml` of its folder.
    fn launch(replicas: &mut Replicas) -> ServiceManager {
        let (path, file) =
            (replicas.folder().join("notify"), replicas.folder().join("muster.toml"));
        let socket = UnixDatagram::bind(&path).unwrap();
        socket.set_read_timeout(Some(wait::TIMEOUT)).unwrap();
        fs::write(&file, "").unwrap();
        let mut command = replicas.command(0);
        command.arg("--config").arg(file);
        replicas
            .launch_command(0, command.env("NOTIFY_SOCKET", path).env("WATCHDOG_USEC", "4000000"));
        ServiceManager { socket, lines: Vec::new(), seen: 0 }
    }

    /// Waits for the next line that contains `text`.
    fn expect(&mut self, text: &str) {
        let deadline = Instant::now() + wait::TIMEOUT;
        loop {
            if let Some(at) = self.lines[self.seen..].iter().position(|line| line.contains(text)) {
                self.seen += at + 1;
                return;
            }
            assert!(Instant::now() < deadline, "no {text} after {:#?}", self.lines);
            let mut message = [0; 4096];
            let length = self.socket.recv(&mut message).unwrap();
            self.lines
                .extend(str::from_utf8(&message[..length]).unwrap().lines().map(str::to_owned));
        }
    }
}

#[test]
fn start_reloads_and_stop_are_reported() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    let mut systemd = ServiceManager::launch(&mut replicas);
    systemd.expect("READY=1");
    // On an overloaded machine, the start is also complete after the wait for peers.
    if !systemd.lines.iter().any(|line| line.starts_with("STATUS=leader, term ")) {
        systemd.expect("STATUS=leader, term ");
    }
    assert_eq!(http::get(replicas.replica(0).ops, "/readyz").unwrap().status, 200);
    for _ in 0..2 {
        systemd.expect("WATCHDOG=1");
    }
    for (settings, note) in
        [("zone = 'west'", "; restart needed for zone"), ("zone", "; the last reload failed")]
    {
        fs::write(replicas.folder().join("muster.toml"), settings).unwrap();
        replicas.process(0).signal("-HUP");
        for text in ["RELOADING=1", "MONOTONIC_USEC=", note, "READY=1"] {
            systemd.expect(text);
        }
    }
    replicas.process(0).signal("-TERM");
    systemd.expect("STOPPING=1");
    systemd.expect("STATUS=shutting down");
    assert!(replicas.wait_exit(0).success());
}

#[test]
fn a_first_start_completes_without_its_peers() {
    let mut replicas = Replicas::prepare(2, Setup::default());
    let mut systemd = ServiceManager::launch(&mut replicas);
    systemd.expect("STATUS=first start: waiting for the other replicas");
    systemd.expect("READY=1");
    systemd.expect("WATCHDOG=1");
    assert_eq!(http::get(replicas.replica(0).ops, "/readyz").unwrap().status, 503);
    replicas.launch(1);
    systemd.expect(", term ");
    assert_eq!(systemd.lines.iter().filter(|line| *line == "READY=1").count(), 1);
}

#[test]
fn a_missing_socket_is_only_a_warning() {
    let mut replicas = Replicas::prepare(1, Setup::default());
    let (mut command, socket) = (replicas.command(0), replicas.folder().join("missing"));
    replicas.launch_command(0, command.env("NOTIFY_SOCKET", socket));
    replicas.wait_ready();
    assert!(replicas.terminate(0).success());
    assert_eq!(replicas.log_text(0).matches("cannot notify systemd").count(), 1);
}
