//! `muster license keygen`, `issue` and `inspect`: self-issued licenses.

use std::fs::OpenOptions;
use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use muster_base::license;
use muster_base::license::{Claims, ISSUED_BITS, Inspection, TrustRoot, TrustRoots};
use muster_base::runtime::clock;
use muster_base::runtime::clock::{Clock, SystemClock};
use muster_text::file_name;
use prost_types::Timestamp;
use serde::Serialize;
use time::macros::format_description;
use time::{Date, OffsetDateTime};

use super::output::{self, Failure};
use crate::arguments::shown::Shown;
use crate::format::go_format;
use crate::format::table::{or_dash, properties};

/// Commands that need no server.
#[derive(Debug, Subcommand)]
pub(crate) enum LicenseAuthority {
    /// Generate a key pair: NAME.key signs activation codes, NAME.pub is for the servers.
    Keygen(Keygen),
    /// Sign an activation code and print it.
    Issue(Issue),
    /// Print the content and the signer of an activation code. With --license-public-key, fail if a
    /// server with these keys would reject it.
    Inspect(Inspect),
}

#[derive(Debug, Args)]
pub(crate) struct Keygen {
    /// Path without extension: NAME.key and NAME.pub are created and must not exist yet.
    #[arg(long, value_name = "NAME")]
    out: PathBuf,
    /// Size of the RSA key: 2048, 3072, 4096 or 8192.
    #[arg(long, default_value_t = ISSUED_BITS)]
    bits: usize,
}

#[derive(Debug, Args)]
pub(crate) struct Issue {
    /// PEM file of the private key.
    #[arg(long, value_name = "FILE")]
    key: PathBuf,
    /// Expiration of the license: a date, or a time in RFC 3339.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    expires: OffsetDateTime,
    /// Name of the customer.
    #[arg(long, value_name = "NAME", default_value = "", hide_default_value = true)]
    customer: String,
    /// Maximum number of registered clusters. Default: unlimited.
    #[arg(long, value_name = "COUNT")]
    max_clusters: Option<u64>,
    /// Days after the expiration in which users are warned but not locked out.
    #[arg(long, value_name = "DAYS")]
    grace_days: Option<u32>,
}

#[derive(Debug, Args)]
pub(crate) struct Inspect {
    /// File with the activation code. Default: standard input.
    file: Option<PathBuf>,
    /// PEM file of a public key to trust; can be repeated.
    #[arg(long = "license-public-key", value_name = "FILE")]
    license_public_keys: Vec<PathBuf>,
    /// Do not trust Pachyderm's public key.
    #[arg(long)]
    no_default_license_key: bool,
    #[command(flatten)]
    shown: Shown,
}

impl LicenseAuthority {
    pub(crate) fn run(self) -> Result<(), Failure> {
        match self {
            LicenseAuthority::Keygen(command) => command.run(),
            LicenseAuthority::Issue(command) => command.run(),
            LicenseAuthority::Inspect(command) => command.run(),
        }
    }
}

impl Keygen {
    fn run(self) -> Result<(), Failure> {
        let file = |end: &str| {
            let mut name = self.out.clone().into_os_string();
            name.push(end);
            PathBuf::from(name)
        };
        let private = file(".key");
        let public = file(".pub");
        for path in [&private, &public] {
            if path.exists() {
                return Err(Failure::new(format!("{} exists already", path.display()))
                    .hint("use another --out: keys are never overwritten"));
            }
        }

        let pair = license::keygen(self.bits)
            .map_err(|error| Failure::new("cannot generate a key pair").caused_by(&error))?;
        create_file(&private, &pair.private, 0o600)?;
        create_file(&public, &pair.public, 0o644)?;

        output::write_stderr_line(&format!(
            "{private} signs activation codes: keep it secret.\n\
             Copy {public} to every replica: muster serve --license-public-key {public}",
            private = private.display(),
            public = public.display(),
        ));
        Ok(())
    }
}

fn create_file(path: &Path, text: &str, mode: u32) -> Result<(), Failure> {
    let write = || {
        let mut options = OpenOptions::new();
        options.write(true).create_new(true);
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, mode);
        let mut file = options.open(path)?;
        file.write_all(text.as_bytes())?;
        file.sync_all()
    };
    write().map_err(|error: io::Error| {
        Failure::new(format!("cannot write {}", path.display())).caused_by(&error)
    })
}

fn read(path: &Path) -> Result<String, Failure> {
    muster_text::pem::read(path)
        .map_err(|error| Failure::new(format!("cannot read {}", file_name(path))).caused_by(&error))
}

impl Issue {
    fn run(self) -> Result<(), Failure> {
        let claims = Claims {
            expiry: to_message(self.expires),
            customer: self.customer,
            max_clusters: self.max_clusters,
            grace_days: self.grace_days,
        };
        let code = license::issue(&read(&self.key)?, &claims).map_err(|error| {
            Failure::new("cannot sign the activation code")
                .caused_by(&error)
                .hint("set --key to the .key file that muster license keygen created")
        })?;
        if claims.expiry.seconds <= clock::to_message(SystemClock.now()).seconds {
            output::write_stderr_line("warning: this activation code has expired");
        }
        output::secret(&format!("{code}\n"))
    }
}

impl Inspect {
    fn run(self) -> Result<(), Failure> {
        let roots = self.trust_roots()?;
        let code = self.code()?;
        let inspection = roots
            .inspect(&code)
            .map_err(|error| Failure::new("invalid activation code").caused_by(&error))?;
        let now = clock::to_message(SystemClock.now());
        self.shown
            .print(&format_inspection(&inspection, &now), &inspection_json(&inspection, &now))?;

        // The code is verified only if keys are given.
        if self.license_public_keys.is_empty() {
            return Ok(());
        }
        roots.verify(&code, &now).map(drop).map_err(|error| {
            Failure::new("a server with these keys would reject this code").caused_by(&error)
        })
    }

    fn trust_roots(&self) -> Result<TrustRoots, Failure> {
        let mut roots = Vec::new();
        for path in &self.license_public_keys {
            let root = TrustRoot::from_pem(&path.display().to_string(), &read(path)?);
            roots.push(root.map_err(|error| {
                Failure::new(format!("{} is not a public key", path.display())).caused_by(&error)
            })?);
        }
        if !self.no_default_license_key {
            let root = TrustRoot::pachyderm();
            roots.push(root.map_err(|error| {
                Failure::new("cannot load Pachyderm's public key").caused_by(&error)
            })?);
        }
        Ok(TrustRoots::new(roots))
    }

    fn code(&self) -> Result<String, Failure> {
        let (name, result) = if let Some(path) = &self.file {
            (path.display().to_string(), muster_text::read(path))
        } else {
            if io::stdin().is_terminal() {
                output::write_stderr_line("Reading the activation code from stdin.");
            }
            ("stdin".to_owned(), muster_text::read_from(io::stdin()))
        };
        let code = result.map_err(|error| {
            Failure::new(format!("cannot read the activation code from {name}")).caused_by(&error)
        })?;
        if code.trim().is_empty() {
            return Err(Failure::new(format!("no activation code in {name}")));
        }
        // Mail programs insert line breaks.
        Ok(code.split_whitespace().collect())
    }
}

#[derive(Serialize)]
struct InspectionJson<'a> {
    signed_by: Option<&'a String>,
    expires: Option<String>,
    expired: Option<bool>,
    customer: Option<&'a String>,
    max_clusters: Option<u64>,
    grace_days: Option<u32>,
}

/// Values that are untrusted or unreadable are null.
fn inspection_json<'a>(inspection: &'a Inspection, now: &Timestamp) -> InspectionJson<'a> {
    let claims = inspection.claims.as_ref().ok();
    InspectionJson {
        signed_by: inspection.signed_by.as_ref().ok(),
        expires: claims.map(|claims| claims.expiry.to_string()),
        expired: claims.map(|claims| claims.is_expired(now)),
        customer: claims.map(|claims| &claims.customer),
        max_clusters: claims.and_then(|claims| claims.max_clusters),
        grace_days: claims.and_then(|claims| claims.grace_days),
    }
}

fn format_inspection(inspection: &Inspection, now: &Timestamp) -> String {
    let signed_by = match &inspection.signed_by {
        Ok(name) => name.clone(),
        Err(error) => format!("untrusted key ({error})"),
    };
    let mut lines = vec![("signed by", signed_by)];
    match &inspection.claims {
        Err(error) => lines.push(("claims", format!("unreadable ({error})"))),
        Ok(claims) => {
            let number =
                |count: Option<u64>| or_dash(&count.map_or(String::new(), |n| n.to_string()));
            lines.push(("expires", go_format::rfc3339_or_nil(Some(&claims.expiry))));
            lines.push(("state", if claims.is_expired(now) { "EXPIRED" } else { "ACTIVE" }.into()));
            lines.push(("customer", or_dash(&claims.customer)));
            lines.push(("max clusters", number(claims.max_clusters)));
            lines.push(("grace days", number(claims.grace_days.map(u64::from))));
        }
    }
    properties(&lines)
}

pub fn parse_time(text: &str) -> Result<OffsetDateTime, String> {
    if let Ok(date) = Date::parse(text, format_description!("[year]-[month]-[day]")) {
        return Ok(date.midnight().assume_utc());
    }
    muster_text::parse_time(text)
        .ok_or_else(|| "must be like 2030-12-31 or 2030-12-31T23:59:59Z".to_owned())
}

pub(crate) fn to_message(time: OffsetDateTime) -> Timestamp {
    Timestamp {
        seconds: time.unix_timestamp(),
        nanos: i32::try_from(time.nanosecond()).unwrap_or_default(),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use expect_test::expect;

    use super::*;

    #[test]
    fn inspect_prints_claims_and_signer() {
        let pair = license::keygen(2048).unwrap();
        let claims = Claims {
            expiry: to_message(parse_time("2030-12-31").unwrap()),
            customer: "Acme".to_owned(),
            max_clusters: Some(12),
            grace_days: None,
        };
        let code = license::issue(&pair.private, &claims).unwrap();
        let now = to_message(parse_time("2030-12-31T00:00:01Z").unwrap());
        let trusting =
            TrustRoots::new(vec![TrustRoot::from_pem("authority.pub", &pair.public).unwrap()]);
        expect![[r#"
            signed by:    authority.pub
            expires:      2030-12-31T00:00:00Z
            state:        EXPIRED
            customer:     Acme
            max clusters: 12
            grace days:   -
        "#]]
        .assert_eq(&format_inspection(&trusting.inspect(&code).unwrap(), &now));
        expect![[r#"
            signed by:    untrusted key (invalid signature in activation code)
            expires:      2030-12-31T00:00:00Z
            state:        ACTIVE
            customer:     Acme
            max clusters: 12
            grace days:   -
        "#]]
        .assert_eq(&format_inspection(
            &TrustRoots::default().inspect(&code).unwrap(),
            &claims.expiry,
        ));
    }

    #[test]
    fn keygen_never_overwrites_keys() {
        let folder = tempfile::tempdir().unwrap();
        let command = || Keygen { out: folder.path().join("authority"), bits: 2048 };
        command().run().unwrap();
        let private = fs::read(folder.path().join("authority.key")).unwrap();
        assert!(command().run().is_err());
        assert_eq!(fs::read(folder.path().join("authority.key")).unwrap(), private);
        assert!(folder.path().join("authority.pub").exists());
    }

    #[test]
    fn expirations_are_dates_or_times() {
        assert_eq!(parse_time("2099-01-31T00:00:00Z"), parse_time("2099-01-31"));
        assert!(parse_time("soon").is_err());
    }
}
