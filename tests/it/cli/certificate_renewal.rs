//! `muster tls install`, as the deploy hook of certbot runs it.

use std::fs;

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, date_time_ymd,
};

use crate::support::cli::Cli;

const SERVER: &str = "--to=installation/server";

fn authority(cli: &Cli, name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.distinguished_name.push(DnType::CommonName, name);
    let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    fs::write(cli.home().join(name), issuer.pem()).unwrap();
    issuer
}

#[test]
fn only_a_valid_successor_is_installed_and_no_older_bundle_undoes_it() {
    let cli = Cli::new();
    let ca = authority(&cli, "ca.crt");
    let other_ca = authority(&cli, "other.crt");
    for (name, issuer, host, from, until) in [
        ("first", &ca, "localhost", 2020, 2999),
        ("second", &ca, "localhost", 2021, 2999),
        ("third", &ca, "localhost", 2022, 2999),
        ("expired", &ca, "localhost", 2022, 2023),
        ("elsewhere", &ca, "other.example", 2022, 2999),
        ("staging", &other_ca, "localhost", 2022, 2999),
    ] {
        let mut params = CertificateParams::new([host.to_owned()]).unwrap();
        params.not_before = date_time_ymd(from, 1, 1);
        params.not_after = date_time_ymd(until, 1, 1);
        let key = KeyPair::generate().unwrap();
        let folder = cli.home().join(name);
        fs::create_dir(&folder).unwrap();
        fs::write(folder.join("fullchain.pem"), params.signed_by(&key, issuer).unwrap().pem())
            .unwrap();
        fs::write(folder.join("privkey.pem"), key.serialize_pem()).unwrap();
    }
    let read =
        |file: &str| fs::read_to_string(cli.home().join(file)).unwrap().replace(['\r', '\n'], "");
    let serves = |name: &str| {
        read("installation/server/public.crt") == read(&format!("{name}/fullchain.pem"))
            && read("installation/server/public.key") == read(&format!("{name}/privkey.pem"))
    };

    cli.ok(&[
        "init",
        "--url=https://localhost:8443",
        "--tls-cert=first/fullchain.pem",
        "--tls-key=first/privkey.pem",
        "--ca-cert=ca.crt",
    ]);
    cli.ok(&["tls", "install", "second", "--ca-cert=ca.crt", SERVER]);
    for (name, trusted, reason) in [
        ("first", "ca.crt", "is newer"),
        ("expired", "ca.crt", "expired"),
        ("elsewhere", "ca.crt", "cannot serve localhost"),
        ("staging", "ca.crt", "clients would refuse"),
        ("staging", "other.crt", "from another CA"),
    ] {
        let refused = cli.run(&["tls", "install", name, "--ca-cert", trusted, SERVER]);
        assert!(refused.code == 78 && refused.err.contains(reason), "{refused:?}");
    }

    let install = ["install", "installation/bundles/muster.tar", SERVER];
    assert_eq!(cli.run(&install).err, "");
    assert!(serves("second"));

    for (from, to) in [("fullchain.pem", "public.crt"), ("privkey.pem", "public.key")] {
        fs::copy(cli.home().join("third").join(from), cli.home().join("installation/tls").join(to))
            .unwrap();
    }
    cli.ok(&["bundle", "installation"]);
    cli.ok(&install);
    assert!(serves("third"));
}
