//! The network between regions. Packets between replicas are routed through the clients' namespace,
//! where a thread delays them. Clients reach every replica without a delay, so each one uses only
//! those of its region.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use super::relays::Relays;
use crate::random::SeededRng;
use crate::real::environment::{Environment, FIRST_HOST, NETWORK_PREFIX};
use crate::real::packet_delay::process_queue;
use crate::real::subprocess::{run_program, write_kernel_file};
use crate::report::print_line;

pub(super) const REGIONS: [&str; 3] = ["a", "b", "c"];
const QUEUE: u16 = 8;
const LOST_PERMILLE: u64 = 1;
/// Each packet differs from the mean delay by up to this part of it.
const JITTER_DIVISOR: u64 = 20;
/// The additional delay to and from a slow region, in microseconds.
const SLOW_DELAY: u64 = 150_000;

/// Replicas are in the regions in turn: five of them as 2 + 2 + 1.
#[derive(Clone, Copy, Debug)]
pub(super) struct Layout {
    pub(super) replicas: usize,
    /// a-b, a-c and b-c, in milliseconds.
    pub(super) round_trips: [u64; 3],
}

impl Layout {
    pub(super) fn new(replicas: usize, round_trips: &[u64]) -> Result<Layout, String> {
        if !matches!(replicas, 3 | 5) {
            return Err("--regions requires 3 or 5 replicas".into());
        }
        let round_trips = <[u64; 3]>::try_from(round_trips).ok();
        let round_trips = round_trips.filter(|all| all.iter().all(|ms| (1..=500).contains(ms)));
        let round_trips =
            round_trips.ok_or("--round-trips requires three numbers from 1 to 500")?;
        Ok(Layout { replicas, round_trips })
    }

    pub(super) fn region_of(replica: usize) -> usize {
        replica % REGIONS.len()
    }

    pub(super) fn replicas_in(&self, region: usize) -> impl Iterator<Item = usize> + use<> {
        (0..self.replicas).filter(move |at| Layout::region_of(*at) == region)
    }

    fn round_trip_ms(&self, one: usize, other: usize) -> u64 {
        if one == other { 0 } else { self.round_trips.get(one + other - 1).copied().unwrap_or(0) }
    }

    /// The round trip from a region to its nearest majority, in milliseconds.
    pub(super) fn majority_ms(&self, region: usize) -> u64 {
        let to = |at| self.round_trip_ms(region, Layout::region_of(at));
        let mut times: Vec<u64> = (0..self.replicas).map(to).collect();
        times.sort_unstable();
        times.get(self.replicas / 2).copied().unwrap_or(0)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Condition {
    Normal,
    /// No packets to or from this region arrive.
    Cut(usize),
    Slow(usize),
}

pub(super) struct Network {
    pub(super) layout: Layout,
    /// With them, packets between replicas are not routed, and so neither delayed nor cut.
    pub(super) relays: Option<Relays>,
    condition: Arc<Mutex<Condition>>,
}

impl Network {
    /// This process must be in the clients' namespace.
    pub(super) fn start(stage: &Environment, layout: Layout, seed: u64) -> Result<Network, String> {
        let router = format!("{NETWORK_PREFIX}.1");
        // This fails without namespaces, before a setting of the machine could be changed.
        for at in 0..layout.replicas {
            for other in (0..layout.replicas).filter(|other| *other != at) {
                let host = stage.host(other);
                stage.run_in_namespace(at, &["ip", "route", "add", &host, "via", &router])?;
            }
        }

        for (setting, value) in [
            ("conf/all/send_redirects", "0"),
            ("conf/br0/send_redirects", "0"),
            ("ip_forward", "1"),
        ] {
            let path = Path::new("/proc/sys/net/ipv4").join(setting);
            write_kernel_file(&path, value).map_err(|error| error.to_string())?;
        }

        let queue = QUEUE.to_string();
        run_program(&["iptables", "-A", "FORWARD", "-j", "NFQUEUE", "--queue-num", &queue])
            .map_err(|error| error.to_string())?;

        let condition = Arc::new(Mutex::new(Condition::Normal));
        let mut links = Links {
            layout,
            condition: Arc::clone(&condition),
            rng: SeededRng::stream(seed, "packets between regions"),
            last_arrivals: BTreeMap::new(),
        };
        std::thread::spawn(move || {
            if let Err(error) = process_queue(QUEUE, |packet| links.arrival(packet)) {
                print_line(format_args!("cannot delay packets: {error}"));
            }
        });
        Ok(Network { layout, relays: None, condition })
    }

    pub(super) fn set(&self, condition: Condition) {
        *self.condition.lock().unwrap_or_else(PoisonError::into_inner) = condition;
    }
}

struct Links {
    layout: Layout,
    condition: Arc<Mutex<Condition>>,
    rng: SeededRng,
    /// By the regions of sender and receiver: jitter does not reorder packets.
    last_arrivals: BTreeMap<(usize, usize), Instant>,
}

impl Links {
    fn arrival(&mut self, packet: &[u8]) -> Option<Instant> {
        // The last bytes of source and destination in the IPv4 header.
        let region = |at| {
            usize::from(*packet.get::<usize>(at)?).checked_sub(FIRST_HOST).map(Layout::region_of)
        };
        let now = Instant::now();
        let Some((from, to)) = region(15).zip(region(19)) else { return Some(Instant::now()) };
        if from == to {
            return Some(now);
        }

        let mut delay = self.layout.round_trip_ms(from, to) * 500;
        let condition = *self.condition.lock().unwrap_or_else(PoisonError::into_inner);
        match condition {
            Condition::Cut(region) if [from, to].contains(&region) => return None,
            Condition::Slow(region) if [from, to].contains(&region) => delay += SLOW_DELAY,
            _ => {}
        }
        if self.rng.permille(LOST_PERMILLE) {
            return None;
        }

        let jitter = delay / JITTER_DIVISOR;
        let due = now + Duration::from_micros(self.rng.between(delay - jitter, delay + jitter));
        let last = self.last_arrivals.entry((from, to)).or_insert(due);
        *last = due.max(*last);
        Some(*last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nearest_majority_depends_on_the_replicas_of_each_region() {
        for replicas in [3, 5] {
            let layout = Layout::new(replicas, &[20, 80, 150]).unwrap();
            assert_eq!([0, 1, 2].map(|region| layout.majority_ms(region)), [20, 20, 80]);
        }
        assert!(Layout::new(4, &[20, 80, 150]).is_err() && Layout::new(3, &[20, 80]).is_err());
    }
}
