//! What exists already when a cluster is enrolled again, and what the new files change.

use muster_proto::v1::{CreateEnrollmentTokenResponse, EnrollmentToken, FleetCluster};

use super::ClusterUrl;

pub(super) fn remarks(created: &CreateEnrollmentTokenResponse, url: &ClusterUrl) -> Vec<String> {
    let mut remarks = Vec::new();
    if let Some((cluster, token)) = created.existing.as_ref().zip(created.token.as_ref()) {
        let changes = changes(cluster, token, url);
        let effect = if changes.is_empty() {
            "change neither its address nor its attributes".to_owned()
        } else {
            format!("change {}", changes.join(", and "))
        };
        remarks.push(format!(
            "The cluster {} exists already, at {}. These files {effect}. For another cluster, choose another ID.",
            cluster.id, cluster.address
        ));
    }

    for token in &created.earlier_tokens {
        let id = &token.id;
        remarks.push(if token.reusable && token.uses > 0 {
            format!("Its earlier token {id} ends when the agent has enrolled with the new one.")
        } else {
            format!(
                "Its earlier token {id} stays valid. If you do not need it, run: \
                 muster cluster enrollment-token revoke {id}"
            )
        });
    }
    remarks
}

/// A token without an attribute leaves it as it is.
fn changes(cluster: &FleetCluster, token: &EnrollmentToken, url: &ClusterUrl) -> Vec<String> {
    let address = url.address.to_string();
    let mut values = vec![
        ("the address".to_owned(), cluster.address.as_str(), address.as_str()),
        ("the region".to_owned(), &cluster.region, &token.region),
        ("the tier".to_owned(), &cluster.tier, &token.tier),
    ];
    for (key, new) in &token.labels {
        let old = cluster.labels.get(key).map_or("", String::as_str);
        values.push((format!("the label {key}"), old, new));
    }

    let changed = values.into_iter().filter(|(_, old, new)| !new.is_empty() && old != new);
    let texts = changed.map(|(name, old, new)| match old {
        "" => format!("{name} to {new}"),
        _ => format!("{name} from {old} to {new}"),
    });
    texts.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_repetition_names_the_cluster_its_changes_and_its_tokens() {
        let url: ClusterUrl = "https://a.example".parse().unwrap();
        let token = EnrollmentToken { tier: "test".to_owned(), ..EnrollmentToken::default() };
        let mut created =
            CreateEnrollmentTokenResponse { token: Some(token), ..Default::default() };
        assert!(remarks(&created, &url).is_empty());

        created.existing = Some(FleetCluster {
            id: "a".to_owned(),
            address: url.address.to_string(),
            region: "eu".to_owned(),
            tier: "production".to_owned(),
            ..FleetCluster::default()
        });
        created.earlier_tokens =
            vec![EnrollmentToken { id: "1f".to_owned(), ..Default::default() }];
        let told = remarks(&created, &url);
        assert!(told[0].contains("files change the tier from production to test."), "{told:?}");
        assert!(told[1].ends_with("revoke 1f"), "{told:?}");

        let other = remarks(&created, &"https://b.example".parse().unwrap());
        assert!(other[0].contains("the address from grpcs://a.example:443 to"), "{other:?}");
    }
}
