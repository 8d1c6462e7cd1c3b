//! Reads and writes Secrets through `kubectl`, which knows how the user reaches Kubernetes.

use std::io::Write as _;
use std::process::{Command, Stdio};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::sources::Entries;
use crate::output::Failure;

pub(super) struct Kubectl {
    pub(super) context: Option<String>,
    pub(super) namespace: String,
}

pub(super) fn new_secret(name: &str, namespace: &str, entries: &Entries) -> Value {
    let kind = if entries.contains_key("tls.key") { "kubernetes.io/tls" } else { "Opaque" };
    let data: Entries = entries.iter().map(|(key, text)| (key.clone(), encode(text))).collect();
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": name, "namespace": namespace},
        "type": kind,
        "data": data,
    })
}

pub(super) fn encode(text: &str) -> String {
    STANDARD.encode(text)
}

pub(super) fn entries(secret: &Value) -> Entries {
    let entry = |(key, encoded): (&String, &Value)| {
        let bytes = STANDARD.decode(encoded.as_str()?).ok()?;
        Some((key.clone(), muster_text::read_from(bytes.as_slice()).ok()?.trim().to_owned()))
    };
    secret["data"].as_object().into_iter().flatten().filter_map(entry).collect()
}

impl Kubectl {
    pub(super) fn get(&self, kind: &str, name: &str) -> Result<Option<Value>, Failure> {
        let found = self.run(&["get", kind, name, "--ignore-not-found", "--output=json"], "")?;
        Ok(serde_json::from_str(&found).ok())
    }

    /// An object that was read replaces only that version of itself.
    pub(super) fn store(&self, object: &Value) -> Result<(), Failure> {
        let verb = if object.pointer("/metadata/resourceVersion").is_some() {
            "replace"
        } else {
            "create"
        };
        self.run(&[verb, "--filename=-"], &object.to_string()).map(drop)
    }

    pub(super) fn create_namespace_if_missing(&self) -> Result<(), Failure> {
        // Whoever may not read namespaces works in one that exists.
        if let Ok(None) = self.get("namespace", &self.namespace) {
            self.run(&["create", "namespace", &self.namespace], "")?;
        }
        Ok(())
    }

    /// Contexts have other names on other machines, so this has the address of the API server.
    pub(super) fn place(&self) -> String {
        let server = self.run(&["config", "view", "--minify", "--output=jsonpath={..server}"], "");
        format!("the namespace {} at {}", self.namespace, server.unwrap_or_default().trim())
    }

    /// 0 if the user may not list nodes. Those that are cordoned or not ready have a taint, too.
    pub(super) fn schedulable_nodes(&self) -> usize {
        let taints =
            r#"--output=jsonpath={range .items[*]}node {.spec.taints[*].effect}{"\n"}{end}"#;
        let nodes = self.run(&["get", "nodes", "--selector=kubernetes.io/os=linux", taints], "");
        let is_open =
            |line: &&str| line.split(' ').all(|it| it != "NoSchedule" && it != "NoExecute");
        nodes.unwrap_or_default().lines().filter(is_open).count()
    }

    /// The flags that lead a printed command to the same place. `flag` names the context.
    pub(super) fn flags(&self, flag: &str) -> String {
        let quote = muster_views::shell::quote;
        let context = self.context.as_ref().map_or_default(|it| format!(" {flag} {}", quote(it)));
        format!("--namespace {}{context}", quote(&self.namespace))
    }

    fn run(&self, arguments: &[&str], input: &str) -> Result<String, Failure> {
        let mut command = Command::new("kubectl");
        command.args(self.context.iter().map(|context| format!("--context={context}")));
        command.arg(format!("--namespace={}", self.namespace)).args(arguments);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());

        let done = command.spawn().and_then(|mut child| {
            if let Some(mut pipe) = child.stdin.take() {
                let _reported_by_its_exit_code = pipe.write_all(input.as_bytes());
            }
            child.wait_with_output()
        });
        let done = done.map_err(|error| Failure::new("cannot run kubectl").caused_by(&error))?;
        if !done.status.success() {
            let said = String::from_utf8_lossy(&done.stderr);
            return Err(Failure::new(format!("kubectl {} has failed", arguments.join(" ")))
                .cause(said.trim().lines().last().unwrap_or_default().to_owned()));
        }
        Ok(String::from_utf8_lossy(&done.stdout).into_owned())
    }
}
