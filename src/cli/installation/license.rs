//! The first license of an installation: the user's, or one from an authority of its own.

use std::path::Path;

use muster_base::license::{self, Claims, ISSUED_BITS, TrustRoot, TrustRoots};
use muster_base::runtime::clock::{Clock as _, SystemClock, to_message};

use super::files;
use crate::output::Failure;

const OWN_LICENSE_SECONDS: i64 = 3650 * 24 * 60 * 60;

pub(super) struct License {
    pub(super) code: String,
    /// None for a license from Pachyderm.
    pub(super) public_key: Option<String>,
    /// Present if the installation has its own authority.
    pub(super) private_key: Option<String>,
}

impl License {
    /// A group whose license is rejected would start without auth, so the code is verified here.
    pub(super) fn read(code: &Path, public_key: Option<&Path>) -> Result<License, Failure> {
        let public_key = public_key.map(files::read).transpose()?;
        let code: String = files::read(code)?.split_whitespace().collect();
        trust(public_key.as_deref())?.verify(&code, &to_message(SystemClock.now())).map_err(
            |error| {
                Failure::new("the replicas would reject this license")
                    .caused_by(&error)
                    .hint("for a license that you have issued yourself, set --license-public-key")
            },
        )?;
        Ok(License { code, public_key, private_key: None })
    }

    /// An expired license must not prevent a restore.
    pub(super) fn verify_signature(code: &str, public_key: Option<&str>) -> Result<(), Failure> {
        let code: String = code.split_whitespace().collect();
        let verified = trust(public_key)?.verify_even_if_expired(&code);
        verified.map(drop).map_err(|error| {
            Failure::new("the replicas would reject the file license")
                .caused_by(&error)
                .hint("for a license that you have issued yourself, keys/authority.pub must have its public key")
        })
    }

    /// The expiry of a code in seconds since 1970, whoever has signed it.
    pub(super) fn end(code: &str) -> Option<i64> {
        let inspection = TrustRoots::new(Vec::new()).inspect(code).ok()?;
        Some(inspection.claims.ok()?.expiry.seconds)
    }

    pub(super) fn issue() -> Result<License, Failure> {
        let failed = || Failure::new("cannot issue a license");
        let authority = license::keygen(ISSUED_BITS).map_err(|error| failed().caused_by(&error))?;

        let seconds = to_message(SystemClock.now()).seconds + OWN_LICENSE_SECONDS;
        let claims = Claims {
            expiry: prost_types::Timestamp { seconds, nanos: 0 },
            customer: String::new(),
            max_clusters: None,
            grace_days: None,
        };
        let code = license::issue(&authority.private, &claims)
            .map_err(|error| failed().caused_by(&error))?;
        Ok(License {
            code,
            public_key: Some(authority.public),
            private_key: Some(authority.private),
        })
    }
}

/// As the replicas do, this trusts Pachyderm beside the installation's own authority.
fn trust(public_key: Option<&str>) -> Result<TrustRoots, Failure> {
    let own = public_key.map(|key| TrustRoot::from_pem("authority", key));
    let roots: Result<Vec<_>, _> = own.into_iter().chain([TrustRoot::pachyderm()]).collect();
    let roots = roots
        .map_err(|error| Failure::new("the license's public key is invalid").caused_by(&error))?;
    Ok(TrustRoots::new(roots))
}
