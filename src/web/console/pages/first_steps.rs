//! What a new installation still needs, for the pages that would otherwise be empty.

use askama::Template;

use crate::console::request_context::RequestContext;

#[derive(Template)]
#[template(path = "console/first_steps.html")]
pub(super) struct FirstSteps {
    steps: Vec<Step>,
}

struct Step {
    title: &'static str,
    url: &'static str,
    purpose: &'static str,
    command: &'static str,
}

const LICENSE: Step = Step {
    title: "Activate the license",
    url: "/console/license",
    purpose: "Clusters get their license from Muster.",
    command: "muster license activate < license.txt",
};
const CONNECTOR: Step = Step {
    title: "Add a connector",
    url: "/console/identity",
    purpose: "A connector lets users sign in with their company accounts.",
    command: "muster connector create --config connector.yaml",
};
const RECEIVER: Step = Step {
    title: "Add a receiver",
    url: "/console/notifications",
    purpose: "A receiver notifies you when a cluster is lost.",
    command: "muster receiver create slack NAME URL",
};
const CLUSTER: Step = Step {
    title: "Enroll the first cluster",
    url: "/console/enrollment",
    purpose: "You get the files with which the cluster's agent enrolls it.",
    command: "muster cluster enroll ID --url URL",
};

impl FirstSteps {
    /// For a fleet without clusters.
    pub(super) fn of(context: &RequestContext) -> FirstSteps {
        let state = &context.state;
        let mut steps = Vec::new();
        if state.licensing().record().is_none() && state.enterprise().registration().is_none() {
            steps.push(LICENSE);
        }
        if state.identity().connectors().for_people().next().is_none()
            && !uses_other_provider(context)
        {
            steps.push(CONNECTOR);
        }
        if state.receivers().iter().next().is_none() {
            steps.push(RECEIVER);
        }
        steps.push(CLUSTER);
        FirstSteps { steps }
    }
}

fn uses_other_provider(context: &RequestContext) -> bool {
    let Some(login) = context.state.auth().configuration() else { return false };
    context.state.identity().config().is_none_or(|own| own.issuer != login.issuer)
}
