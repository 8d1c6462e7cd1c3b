//! A relay in front of each peer port of Muster and etcd. It terminates TCP, like a load balancer for
//! each pod. The packets to the peer ports are redirected, so no replica needs another setting.

use std::net::SocketAddr;

use muster_test_relay::Relay;

use super::etcd;
use crate::real::environment::{Environment, NETWORK_PREFIX, PORTS};
use crate::real::subprocess::run_program;

pub(super) struct Relays {
    by_host: Vec<Vec<Relay>>,
}

impl Relays {
    /// This process must be in the clients' namespace, through which the hosts route their packets.
    pub(super) fn start(stage: &Environment, hosts: usize) -> Result<Relays, String> {
        let [.., muster_port] = PORTS;
        let of_host = |at| {
            let ports = [muster_port, etcd::PEER_PORT].into_iter();
            ports.map(|port| redirect(&stage.host(at), port)).collect()
        };
        Ok(Relays { by_host: (0..hosts).map(of_host).collect::<Result<_, _>>()? })
    }

    /// The existing connections to this host stay open, but carry nothing any more.
    pub(super) fn silence(&self, host: usize) {
        for relay in self.by_host.get(host).into_iter().flatten() {
            relay.silence();
        }
    }
}

fn redirect(host: &str, port: u16) -> Result<Relay, String> {
    let parse = |text: String| text.parse::<SocketAddr>().map_err(|error| error.to_string());
    let relay =
        Relay::start_at(parse(format!("{NETWORK_PREFIX}.1:0"))?, parse(format!("{host}:{port}"))?)
            .map_err(|error| format!("cannot start a relay: {error}"))?;

    let rule = format!(
        "iptables -t nat -A PREROUTING -p tcp -d {host} --dport {port} -j DNAT --to-destination {}",
        relay.address()
    );
    run_program(&rule.split(' ').collect::<Vec<_>>()).map_err(|error| error.to_string())?;
    Ok(relay)
}
