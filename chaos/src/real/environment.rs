//! The environment of a run: a network namespace for each replica and one for the clients,
//! connected by a bridge, and a file system for each replica. All names contain the name of the
//! run, so that the next run can delete them as well.

use std::fs;
use std::path::{Path, PathBuf};

use super::cgroups;
use super::subprocess::{run_ignoring_errors, run_program};

/// Prefix of all names.
const PREFIX: &str = "mchaos";
/// The first three bytes of the addresses. The network is only visible in the namespaces.
pub(super) const NETWORK_PREFIX: &str = "10.77.0";
/// The last byte of the first replica's address.
pub(super) const FIRST_HOST: usize = 10;
/// Size of the sparse disk images. Replicas must not consider the disk low.
const IMAGE_SIZE: &str = "8G";
/// gRPC, probes, peers.
pub(super) const PORTS: [u16; 3] = [31650, 31656, 31659];
/// Number of additional replicas that join during the run.
pub(super) const MAX_JOINING: usize = 2;

#[derive(Clone, Debug)]
pub(super) struct Environment {
    pub(super) name: String,
    pub(super) folder: PathBuf,
    /// Initial number of replicas.
    pub(super) initial_replicas: usize,
    /// Why there are no network namespaces; then all replicas use the loopback interface.
    pub(super) without_namespaces: Option<String>,
    /// Why there are no separate file systems.
    pub(super) without_disks: Option<String>,
}

impl Environment {
    /// Creates as much as this machine supports. `pid` is the process that deletes it.
    pub(super) fn build(parent: &Path, size: usize, pid: u32) -> Result<Environment, String> {
        let name = format!("{PREFIX}{pid}");
        let folder = parent.join(&name);
        fs::create_dir_all(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
        let folder = folder.canonicalize().map_err(|error| error.to_string())?;

        let mut stage = Environment {
            name,
            folder,
            initial_replicas: size,
            without_namespaces: None,
            without_disks: None,
        };
        if let Err(why) = stage.make_network() {
            stage.remove_network();
            stage.without_namespaces = Some(why);
        }
        if let Err(why) = stage.make_disks() {
            stage.remove_disks();
            stage.without_disks = Some(why);
        }

        for at in 0..stage.max_replicas() {
            let data = stage.data(at);
            fs::create_dir_all(&data).map_err(|error| format!("{}: {error}", data.display()))?;
        }
        Ok(stage)
    }

    pub(super) fn max_replicas(&self) -> usize {
        self.initial_replicas + MAX_JOINING
    }

    fn make_network(&self) -> Result<(), String> {
        let say = |line: &[&str]| run_program(line).map(drop).map_err(|error| error.to_string());
        let hub = self.clients_namespace();
        let address = format!("{NETWORK_PREFIX}.1/24");
        say(&["ip", "netns", "add", &hub])?;
        say(&["ip", "-n", &hub, "link", "set", "lo", "up"])?;
        say(&["ip", "-n", &hub, "link", "add", "br0", "type", "bridge"])?;
        say(&["ip", "-n", &hub, "addr", "add", &address, "dev", "br0"])?;
        say(&["ip", "-n", &hub, "link", "set", "br0", "up"])?;

        for at in 0..self.max_replicas() {
            let space = self.replica_namespace(at);
            let link = format!("v{at}");
            let address = format!("{}/24", self.host(at));
            say(&["ip", "netns", "add", &space])?;
            say(&[
                "ip", "-n", &hub, "link", "add", &link, "type", "veth", "peer", "name", "eth0",
                "netns", &space,
            ])?;
            say(&["ip", "-n", &hub, "link", "set", &link, "master", "br0", "up"])?;
            say(&["ip", "-n", &space, "addr", "add", &address, "dev", "eth0"])?;
            say(&["ip", "-n", &space, "link", "set", "eth0", "up"])?;
            say(&["ip", "-n", &space, "link", "set", "lo", "up"])?;
        }
        Ok(())
    }

    fn make_disks(&self) -> Result<(), String> {
        let say = |line: &[&str]| run_program(line).map(drop).map_err(|error| error.to_string());
        for at in 0..self.max_replicas() {
            let image = self.folder.join(format!("r{at}.img"));
            let disk = self.disk(at);
            fs::create_dir_all(&disk).map_err(|error| error.to_string())?;
            let image = path_text(&image);
            let disk = path_text(&disk);
            say(&["truncate", "-s", IMAGE_SIZE, &image])?;
            say(&["mkfs.ext4", "-q", "-F", "-m", "0", &image])?;
            say(&["mount", "-o", "loop", &image, &disk])?;
        }
        Ok(())
    }

    pub(super) fn has_namespaces(&self) -> bool {
        self.without_namespaces.is_none()
    }

    fn clients_namespace(&self) -> String {
        format!("{}-hub", self.name)
    }

    fn replica_namespace(&self, at: usize) -> String {
        format!("{}-r{at}", self.name)
    }

    /// Command prefix to run a program in the clients' namespace; empty without namespaces.
    pub(super) fn enter_clients_namespace(&self) -> Vec<String> {
        self.enter_namespace(&self.clients_namespace())
    }

    /// Command prefix to run a program in a replica's namespace.
    pub(super) fn enter_replica_namespace(&self, at: usize) -> Vec<String> {
        self.enter_namespace(&self.replica_namespace(at))
    }

    /// Only changes the network namespace.
    fn enter_namespace(&self, space: &str) -> Vec<String> {
        if !self.has_namespaces() {
            return Vec::new();
        }
        vec!["nsenter".into(), format!("--net=/run/netns/{space}"), "--".into()]
    }

    pub(super) fn run_in_namespace(&self, at: usize, line: &[&str]) -> Result<String, String> {
        if !self.has_namespaces() {
            return Err("no network namespaces".into());
        }
        let mut whole = self.enter_replica_namespace(at);
        whole.extend(line.iter().map(|word| (*word).to_owned()));
        let command_line: Vec<&str> = whole.iter().map(String::as_str).collect();
        run_program(&command_line).map_err(|error| error.to_string())
    }

    pub(super) fn host(&self, at: usize) -> String {
        if self.has_namespaces() {
            format!("{NETWORK_PREFIX}.{}", FIRST_HOST + at)
        } else {
            "127.0.0.1".into()
        }
    }

    /// The address on which a replica listens; `which` is an index in [`PORTS`].
    pub(super) fn address(&self, at: usize, which: usize) -> String {
        let port = PORTS.get(which).copied().unwrap_or_default();
        let shift =
            if self.has_namespaces() { 0 } else { 100 * u16::try_from(at + 1).unwrap_or(0) };
        // On the loopback interface each replica has its own ports, below the kernel's ephemeral
        // range.
        let port = if self.has_namespaces() { port } else { port - 8000 + shift };
        format!("{}:{port}", self.host(at))
    }

    pub(super) fn disk(&self, at: usize) -> PathBuf {
        self.folder.join(format!("disk{at}"))
    }

    pub(super) fn data(&self, at: usize) -> PathBuf {
        self.disk(at).join("data")
    }

    /// `MAJOR:MINOR` of a replica's file system.
    pub(super) fn device(&self, at: usize) -> Option<String> {
        if self.without_disks.is_some() {
            return None;
        }
        let disk = path_text(&self.disk(at));
        run_program(&["findmnt", "-n", "-o", "MAJ:MIN", &disk])
            .ok()
            .map(|line| line.trim().to_owned())
    }

    /// Deletes the environment. The folder with logs and data remains.
    pub(super) fn remove(&self) {
        cgroups::resume_all(&self.name);
        for pid in processes_of_run(&self.name) {
            run_ignoring_errors(&["kill", "-9", &pid.to_string()]);
        }
        self.remove_network();
        self.remove_disks();
        // Killed processes leave their control groups with a delay.
        for _ in 0..50 {
            cgroups::remove_all(&self.name);
            if processes_of_run(&self.name).is_empty() {
                break;
            }
            #[expect(
                clippy::disallowed_methods,
                reason = "there is no notification for an empty control group"
            )]
            std::thread::sleep(std::time::Duration::from_millis(20));
        }
        cgroups::remove_all(&self.name);
    }

    fn remove_network(&self) {
        for space in
            namespaces().into_iter().filter(|space| space.starts_with(&format!("{}-", self.name)))
        {
            run_ignoring_errors(&["ip", "netns", "del", &space]);
        }
    }

    fn remove_disks(&self) {
        for at in 0..self.max_replicas() {
            let disk = path_text(&self.disk(at));
            if run_program(&["mountpoint", "-q", &disk]).is_ok() {
                run_ignoring_errors(&["umount", "-l", &disk]);
            }
            let _gone = fs::remove_file(self.folder.join(format!("r{at}.img")));
        }
    }
}

/// Deletes the environments of runs that were killed.
pub(super) fn remove_leftovers(parent: &Path) -> Vec<String> {
    let mut names: Vec<String> = namespaces()
        .into_iter()
        .filter_map(|space| Some(space.split_once('-')?.0.to_owned()))
        .chain(
            fs::read_dir(parent)
                .into_iter()
                .flatten()
                .flatten()
                .filter(|entry| entry.path().join("r0.img").exists())
                .map(|entry| entry.file_name().to_string_lossy().into_owned()),
        )
        .filter(|name| name.starts_with(PREFIX))
        .collect();
    names.sort();
    names.dedup();

    names.retain(|name| {
        let pid = name.trim_start_matches(PREFIX);
        let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        !String::from_utf8_lossy(&line).contains("muster-chaos")
    });

    for name in &names {
        let folder = parent.join(name);
        let stage = Environment {
            folder: folder.canonicalize().unwrap_or(folder),
            name: name.clone(),
            initial_replicas: 8,
            without_namespaces: None,
            without_disks: None,
        };
        // The folder remains for analysis.
        stage.remove();
    }
    names
}

fn namespaces() -> Vec<String> {
    let entries = fs::read_dir("/run/netns").into_iter().flatten().flatten();
    entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
}

/// Processes whose command line contains the folder of the run, except this one and its parent.
fn processes_of_run(name: &str) -> Vec<u32> {
    let word = format!("/{name}/");
    let spared = [std::process::id(), std::os::unix::process::parent_id()];
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    entries
        .filter_map(|entry| entry.file_name().to_string_lossy().parse::<u32>().ok())
        .filter(|pid| !spared.contains(pid))
        .filter(|pid| {
            let line = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            String::from_utf8_lossy(&line).contains(&word)
        })
        .collect()
}

pub(super) fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}
