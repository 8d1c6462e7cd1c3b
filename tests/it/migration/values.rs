//! `muster migrate values`. `tests/kubernetes` renders its results.

use expect_test::expect;

use crate::support::cli::Cli;

#[test]
fn values_are_converted_and_the_rest_is_listed() {
    let given = "\u{feff}deployTarget: LOCAL\r
console: {enabled: false}\r
enterpriseServer:
  enabled: yes
  image: {tag: 2.11.6}
  service: {type: NodePort, labels: {}}
global: {postgresql: {postgresqlPassword: a-password}}
pachd:
  enabled: false
  activateAuth: false
  enterpriseLicenseKeySecretName: license
  rootToken: '0123'
  oauthClientSecret: 'no'
  storage: {amazon: {secret: a-password}}
colour: blue
";
    let ran = Cli::new().run_with(&["migrate", "values", "-"], given);
    assert_eq!(ran.code, 0, "{ran:?}");
    expect![[r#"
        auth:
          clientSecret:
            value: "no"
          commandLineClient: false
          enabled: false
          rootToken:
            value: "0123"
        ingress:
          tls:
            enabled: false
        license:
          key:
            existingSecret: license
        service:
          type: NodePort
        sharedPort:
          enabled: true
          tls:
            enabled: false
        tls:
          enabled: false
          plaintextLogin: true
    "#]]
    .assert_eq(&ran.out);
    expect![[r#"
        settings without an equivalent:
          colour: unknown setting
          deployTarget: Muster needs no object storage
          enterpriseServer.image.tag: it names an image of pachd; set image.repository and image.tag
          global.postgresql: Muster needs no database
          pachd.storage: it belongs to member clusters
        differences from Pachyderm's chart:
          oidc.mockIDP is not set: the test login admin/password is off; set identity.mockConnector to keep it
          oidc.issuerURI is not set: identity.issuer refers to the Service, not to pachd
          pachd.oauthRedirectURI is not set: auth.redirectURI refers to the Service, not to pachd
          pachd.enterpriseSecret is not set: the chart generates none; muster init generates one, and muster install-secrets --adopt copies the current one
    "#]].assert_eq(&ran.err);
}

#[test]
fn the_proxy_becomes_the_shared_port_unless_it_is_off() {
    let convert = |proxy: &str| {
        let given = format!("enterpriseServer: {{enabled: true}}\nproxy: {proxy}");
        let ran = Cli::new().run_with(&["migrate", "values", "-"], &given);
        assert_eq!(ran.code, 0, "{ran:?}");
        ran.out + &ran.err
    };
    expect![[r#"
        auth:
          commandLineClient: false
        identity:
          host: es.example
        ingress:
          tls:
            enabled: false
        sharedPort:
          enabled: true
          service:
            nodePorts:
              https: 32443
            ports:
              http: 0
          tls:
            enabled: true
        tls:
          enabled: false
          plaintextLogin: true
        settings without an equivalent:
          proxy.replicas: there are no pods of Envoy; the replicas serve its port themselves
    "#]]
    .assert_eq(&convert(
        "{host: es.example, replicas: 2, tls: {enabled: true}, \
         service: {httpPort: 0, httpsNodePort: 32443, legacyPorts: {grpc: 0}}}",
    ));
    expect![[r#"
        auth:
          commandLineClient: false
        ingress:
          tls:
            enabled: false
        sharedPort:
          enabled: false
          tls:
            enabled: false
        tls:
          enabled: false
          plaintextLogin: true
        settings without an equivalent:
          proxy.host: it has no effect with proxy.enabled: false
    "#]]
    .assert_eq(&convert("{enabled: false, host: es.example}"));
}

#[test]
fn empty_documents_are_ignored() {
    let convert = |text: &str| Cli::new().ok_with(&["migrate", "values", "-"], text);
    let values = "enterpriseServer: {enabled: true, priorityClassName: high}\n";
    assert!(convert(values).contains("priorityClassName: high"));
    for (before, after) in [("---\n", "---"), ("---\r\n# a\n--- # b\n", "...\n---\n\n# c\n")] {
        assert_eq!(convert(&format!("{before}{values}{after}")), convert(values));
    }
}

#[test]
fn other_files_are_rejected_without_their_content() {
    for (given, reason) in [
        ("", "enterpriseServer.enabled: true"),
        ("- a-password", "enterpriseServer.enabled: true"),
        ("pachd: {rootToken: a-password}", "member clusters"),
        ("enterpriseServer: {enabled: true}\npachd: {enabled: true}", "no pachd"),
        ("a: a-password\n---\nb: 1", "several YAML documents"),
        ("a: a-password\n--- {b: 1}", "several YAML documents"),
        ("pachd:\n  rootToken: \"a-password\n x: [", "line"),
    ] {
        let ran = Cli::new().run_with(&["migrate", "values", "-"], given);
        assert_eq!((ran.code, ran.out.as_str()), (1, ""), "{ran:?}");
        assert!(ran.err.contains(reason) && !ran.err.contains("a-password"), "{ran:?}");
    }
    assert!(Cli::new().fails(&["migrate", "values", "missing.yaml"]).contains("missing.yaml"));
}

#[test]
fn texts_that_look_like_numbers_stay_texts() {
    let given =
        "enterpriseServer: {enabled: true, service: {apiGRPCPort: 1650}, podLabels: {v: 1.10}}
pachd: {rootToken: 00123456, enterpriseSecret: 12e4567, oauthClientSecret: 0x1F, activateAuth: no}
oidc: {upstreamIDPs: [{id: 1e3, config: {bindPW: 000, startTLS: yes}}]}
";
    let converted = Cli::new().ok_with(&["migrate", "values", "-"], given);
    expect![[r#"
        auth:
          clientSecret:
            value: "0x1F"
          commandLineClient: false
          enabled: false
          rootToken:
            value: "00123456"
        identity:
          connectors:
            value:
              - config:
                  bindPW: "000"
                  startTLS: true
                id: "1e3"
        ingress:
          tls:
            enabled: false
        license:
          enterpriseSecret:
            value: "12e4567"
        podLabels:
          v: "1.10"
        service:
          ports:
            api: 1650
        sharedPort:
          enabled: true
          tls:
            enabled: false
        tls:
          enabled: false
          plaintextLogin: true
    "#]]
    .assert_eq(&converted);
}
