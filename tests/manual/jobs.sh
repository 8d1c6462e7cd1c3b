# shellcheck shell=bash
# Runs the commands in the examples of docs/guides/jobs.md, with a token of a simulated CI platform.

encode() { basenc --base64url --wrap=0 | tr -d =; }
openssl genrsa -out platform.key 2048
modulus=$(openssl rsa -in platform.key -noout -modulus | cut -d= -f2 | basenc --base16 --decode | encode)
jq -n --arg n "$modulus" '{keys: [{kty: "RSA", alg: "RS256", kid: "k", e: "AQAB", n: $n}]}' > keys.json
muster apply --yes -f - <<'END'
connectors:
  nightly: {name: Nightly, type: job, config: {issuer: "https://ci.example", audience: muster, jwks: {file: keys.json}, claims: {sub: nightly}}}
END
curl -sS --fail-with-body --cacert installation/tls/api-ca.crt -H "Authorization: Bearer $(cat installation/root-token)" https://muster.example/api/muster.v1.Management/Enroll --json @- <<END
{"id": "payroll", "address": "grpcs://payroll.example:443", "agentSecret": "$(openssl rand -hex 16)",
 "clients": [{"id": "payroll", "secret": "$(openssl rand -hex 16)", "redirectUris": ["https://payroll.example/authorization-code/callback"]}]}
END
claims=$(jq -nc '{iss: "https://ci.example", aud: "muster", sub: "nightly", iat: (now | floor), exp: (now + 600 | floor)}' | encode)
unsigned=$(printf '{"alg":"RS256","kid":"k"}' | encode).$claims
echo "$unsigned.$(printf %s "$unsigned" | openssl dgst -sha256 -sign platform.key | encode)" > job-token
# shellcheck disable=SC2016 # The backticks are those of Markdown.
grep -oE 'muster (token|login) [^`|\\]*--job nightly[^`|\\]*' "$MANUAL/guides/jobs.md" | sed 's,/job/token,job-token,' > examples
test "$(wc -l < examples)" = 5
HOME=$PWD/job SSL_CERT_FILE=installation/tls/api-ca.crt MUSTER_JOB_TOKEN=$(cat job-token) bash -e examples
