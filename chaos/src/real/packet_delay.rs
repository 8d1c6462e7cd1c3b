//! Delays, reorders and drops packets, which the kernel passes through a queue. For kernels without
//! `netem`.

#[cfg(target_os = "linux")]
use std::collections::BTreeMap;
#[cfg(target_os = "linux")]
use std::io::ErrorKind;
use std::time::{Duration, Instant};

use super::DelayArgs;
use crate::random::SeededRng;

#[cfg(target_os = "linux")]
const POLL_INTERVAL: Duration = Duration::from_micros(300);
/// Maximum number of queued packets. The kernel drops further ones.
#[cfg(target_os = "linux")]
const MAX_QUEUED_PACKETS: u32 = 8192;

/// Processes the packets of one replica until it is killed.
pub(super) fn delay_packets(args: &DelayArgs) -> std::io::Result<()> {
    let mut rng = SeededRng::stream(args.seed, "packets");
    process_queue(args.queue, |_| {
        if rng.permille(args.lost_permille) {
            return None;
        }
        let wait = args.delay_ms * 1000 + rng.below(args.spread_ms * 1000 + 1);
        Some(Instant::now() + Duration::from_micros(wait))
    })
}

/// Holds each IP packet until the time that `arrival` returns for it; `None` drops it. Returns only
/// after an error.
#[cfg(target_os = "linux")]
pub(super) fn process_queue(
    queue_number: u16,
    mut arrival: impl FnMut(&[u8]) -> Option<Instant>,
) -> std::io::Result<()> {
    let mut queue = nfq::Queue::open()?;
    queue.bind(queue_number)?;
    queue.set_queue_max_len(queue_number, MAX_QUEUED_PACKETS)?;
    // A full socket buffer only loses packets.
    queue.set_recv_enobufs(false)?;
    queue.set_nonblocking(true);

    let mut held: BTreeMap<(Instant, u64), nfq::Message> = BTreeMap::new();
    let mut number = 0;
    loop {
        let mut idle = true;
        match queue.recv() {
            Ok(mut message) => {
                idle = false;
                number += 1;
                if let Some(due) = arrival(message.get_payload()) {
                    held.insert((due, number), message);
                } else {
                    message.set_verdict(nfq::Verdict::Drop);
                    queue.verdict(message)?;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }

        while held.first_key_value().is_some_and(|((due, _), _)| *due <= Instant::now()) {
            if let Some((_, message)) = held.pop_first() {
                queue.verdict(message)?;
            }
        }

        if idle {
            #[expect(
                clippy::disallowed_methods,
                reason = "short enough for the next packet that is due"
            )]
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

#[cfg(not(target_os = "linux"))]
pub(super) fn process_queue(
    _: u16,
    _: impl FnMut(&[u8]) -> Option<Instant>,
) -> std::io::Result<()> {
    Err(std::io::ErrorKind::Unsupported.into())
}
