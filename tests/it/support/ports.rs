//! Free ports of the loopback interface.
//!
//! Tests run in many processes. A process reserves a block of TCP ports by binding the UDP port with
//! the first number of the block, which the system releases when the process ends. The tests in
//! Python and JavaScript do the same.

use std::net::UdpSocket;
use std::ops::Range;

use parking_lot::Mutex;
use tokio::net::TcpSocket;

/// Below the range of ephemeral ports, so that no outgoing connection takes a port before the
/// replica binds it, and different from Muster's defaults.
const FIRST: u16 = 12_000;
const BLOCKS: u16 = 360;
const BLOCK_SIZE: u16 = 50;

static UNUSED: Mutex<Range<u16>> = Mutex::new(0..0);

/// Returns a port without a listener, a different one at each call.
pub(crate) fn free() -> u16 {
    let mut unused = UNUSED.lock();
    loop {
        if let Some(port) = unused.find(|port| has_no_listener(*port)) {
            return port;
        }
        *unused = reserve_block();
    }
}

fn reserve_block() -> Range<u16> {
    // Servers of the previous test may still be stopping, so each process begins elsewhere.
    let offset = u16::try_from(std::process::id() % u32::from(BLOCKS)).unwrap();
    for step in 0..BLOCKS {
        let first = FIRST + (offset + step) % BLOCKS * BLOCK_SIZE;
        if let Ok(reservation) = UdpSocket::bind(("127.0.0.1", first)) {
            std::mem::forget(reservation);
            return first + 1..first + BLOCK_SIZE;
        }
    }
    panic!("all ports of the tests are reserved");
}

fn has_no_listener(port: u16) -> bool {
    // It does not listen, because a process that another test starts inherits it for a moment.
    let probe = TcpSocket::new_v4().unwrap();
    probe.set_reuseaddr(true).unwrap();
    probe.bind(([127, 0, 0, 1], port).into()).is_ok()
}
