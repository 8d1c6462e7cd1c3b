//! The section `receivers`.

use std::collections::BTreeMap;

use muster_base::secrets::entropy;
use muster_log::{RemoveReceiver, SetReceiver};
use muster_state::access::AccessRule;
use muster_state::command::ReplicatedCommand as _;
use muster_state::rpcs;
use muster_views::configuration::{EntryProblem, HIDDEN, Receiver, Secret, Url};
use muster_views::receiver::{REMOVAL_NOTE, ReceiverKind};
use tonic::Status;

use super::change::{Change, Outcome};
use super::section::{Context, Section};
use crate::dry_run::DryRun;
use crate::services::identity::IdentityService;
use crate::services::notification::{self, changed_secrets, credential_names, masked_message};

impl Section for Receiver {
    const READ: AccessRule = rpcs::FLEET_READ;
    const CHANGE: AccessRule = SetReceiver::ACCESS;

    type Stored = Receiver;

    fn list(
        run: &DryRun<'_>,
        identity: &IdentityService,
        _: Option<&BTreeMap<String, Receiver>>,
    ) -> Result<BTreeMap<String, Receiver>, Status> {
        let key = identity.server.data_key();
        let entries = run.before.receivers().iter().filter_map(|record| {
            let message = masked_message(record, key)?;
            Some((message.name.clone(), Receiver::of(message, &credential_names(record, key))?))
        });
        Ok(entries.collect())
    }

    fn exported(stored: &Receiver) -> Receiver {
        stored.clone()
    }

    fn plan(
        &self,
        context: &mut Context<'_, '_>,
        name: &str,
        stored: Option<&Receiver>,
    ) -> Result<Outcome, EntryProblem> {
        let request = if context.is_preview {
            with_stored_urls(self, stored).request(name, stored, |secret, field| {
                Ok((*secret != Secret::Stored).then(|| placeholder(self.kind, field)))
            })?
        } else {
            self.request(name, stored, |secret, field| context.secrets.read(secret, field))?
        };
        let run = &mut *context.run;
        let key = context.identity.server.data_key();
        let (command, _) = notification::command(request, &run.after, key)?;
        run.execute(command)?;

        let record = run.after.receivers().require(name)?;
        let new = masked_message(record, key).and_then(|it| Receiver::of(it, &self.credentials()));
        let new = new.ok_or_else(|| Status::internal("the receiver was not stored"))?;
        let mut change = Change::between(stored, &new);
        change.hide(|change| Receiver::is_secret_field(&change.field));
        if !context.is_preview
            && let Some(old) = run.before.receivers().get(name)
        {
            changed_secrets(old, record).for_each(|field| change.replace_secret(field));
        }
        Ok(Outcome::Change(change))
    }

    fn prune(run: &mut DryRun<'_>, name: &str, _: &Receiver) -> Result<Outcome, Status> {
        run.execute(RemoveReceiver { name: name.to_owned() })?;
        Ok(Outcome::Change(Change { notes: vec![REMOVAL_NOTE.to_owned()], ..Change::default() }))
    }
}

/// For a preview: each URL that could be the stored one counts as that, so a guess learns nothing.
fn with_stored_urls(entry: &Receiver, stored: Option<&Receiver>) -> Receiver {
    let mut entry = entry.clone();
    for (given, old) in entry.urls.iter_mut().zip(stored.iter().flat_map(|it| &it.urls)) {
        let may_be_same = match (&*given, old) {
            (Url::Text(given), Url::Text(old)) => {
                old.strip_suffix(HIDDEN).is_some_and(|origin| given.starts_with(origin))
            }
            (Url::Secret(_), _) | (_, Url::Secret(_)) => true,
        };
        if may_be_same {
            given.clone_from(old);
        }
    }
    entry
}

/// A valid value that stands for a secret in a preview.
fn placeholder(kind: ReceiverKind, field: &str) -> String {
    match field {
        "urls" if kind == ReceiverKind::Email => "smtps://unknown.invalid".to_owned(),
        "urls" => "https://unknown.invalid/unknown".to_owned(),
        "secret" => entropy::webhook_secret(),
        "headers" => "X-Unknown: unknown".to_owned(),
        _ => "0".repeat(32),
    }
}
