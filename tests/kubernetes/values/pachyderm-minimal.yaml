# Pachyderm's values: no license, which is activated with pachctl.
deployTarget: LOCAL
enterpriseServer: {enabled: true}
pachd: {enabled: false}
console: {enabled: false}
