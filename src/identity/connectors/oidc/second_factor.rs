//! Requires that the provider has authenticated the user in a certain way. The user can remove the
//! parameter `acr_values` from the URL, and a provider may ignore it, so only the claims count.

use serde_json::{Map, Value};

use super::super::config_object::ConfigObject;
use super::super::error::{ConnectorConfigError, invalid_setting};

pub(super) struct SecondFactor {
    /// The claim `acr` must be one of these, unless there are none.
    pub(super) classes: Vec<String>,
    /// The claim `amr` must contain one of these, unless there are none.
    methods: Vec<String>,
}

impl SecondFactor {
    pub(super) fn new(config: &mut ConfigObject<'_>) -> Result<SecondFactor, ConnectorConfigError> {
        let mut values = |key: &str| {
            // A template that lacks its variable must not turn the requirement off.
            if config.lacks_value(key) {
                return Err(invalid_setting(format!("{key} has no value")));
            }
            config.strings(key)
        };
        Ok(SecondFactor { classes: values("requireACR")?, methods: values("requireAMR")? })
    }

    /// The error is the reason.
    pub(super) fn check(&self, claims: &Map<String, Value>) -> Result<(), &'static str> {
        let requirements = [
            ("acr", &self.classes, "a second factor is needed: the claim acr is not in requireACR"),
            (
                "amr",
                &self.methods,
                "a second factor is needed: the claim amr has none of requireAMR",
            ),
        ];
        for (name, allowed, reason) in requirements {
            let claim = claims.get(name).unwrap_or(&Value::Null);
            let values = claim.as_array().map_or(std::slice::from_ref(claim), Vec::as_slice);
            let is_allowed = |value: &Value| allowed.iter().any(|it| value.as_str() == Some(it));
            if !allowed.is_empty() && !values.iter().any(is_allowed) {
                tracing::warn!(%claim, "sign-in rejected: {reason}");
                return Err(reason);
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn admits(config: &Value, claims: &Value) -> bool {
        let required = SecondFactor::new(&mut ConfigObject::new(config).unwrap()).unwrap();
        required.check(claims.as_object().unwrap()).is_ok()
    }

    #[test]
    fn each_configured_claim_needs_one_of_its_values() {
        let both = json!({"requireACR": ["gold", "2"], "requireAMR": "mfa"});
        assert!(admits(&json!({}), &json!({})));
        assert!(admits(&both, &json!({"acr": "2", "amr": ["pwd", "mfa"]})));
        assert!(!admits(&both, &json!({"acr": "1", "amr": ["pwd", "mfa"]})));
        assert!(!admits(&both, &json!({"acr": "gold", "amr": ["pwd"]})));
        assert!(!admits(&both, &json!({"acr": "gold"})));
        assert!(
            SecondFactor::new(&mut ConfigObject::new(&json!({"requireAMR": null})).unwrap())
                .is_err()
        );
    }
}
