-- The database `pachyderm` of a small enterprise server, with the columns that a migration reads.

-- Collections contain protobuf messages. These functions encode their fields.
CREATE FUNCTION pg_temp.varint(n bigint) RETURNS bytea LANGUAGE plpgsql AS $$ BEGIN
  IF n < 128 THEN RETURN set_byte('\x00', 0, n::int); END IF;
  RETURN set_byte('\x00', 0, (n % 128 + 128)::int) || pg_temp.varint(n / 128);
END $$;
CREATE FUNCTION pg_temp.number(tag int, n bigint) RETURNS bytea LANGUAGE sql AS
  $$ SELECT pg_temp.varint(tag * 8) || pg_temp.varint(n) $$;
CREATE FUNCTION pg_temp.field(tag int, content bytea) RETURNS bytea LANGUAGE sql AS
  $$ SELECT pg_temp.varint(tag * 8 + 2) || pg_temp.varint(length(content)) || content $$;
-- An entry of a RoleBinding: a map from principals to maps from roles to true.
CREATE FUNCTION pg_temp.binding(principal bytea, role_name bytea) RETURNS bytea LANGUAGE sql AS $$
  SELECT pg_temp.field(1, pg_temp.field(1, principal)
    || pg_temp.field(2, pg_temp.field(1, pg_temp.field(1, role_name) || pg_temp.number(2, 1))))
$$;

CREATE TABLE migrations AS SELECT generate_series(0, 30) AS id;

CREATE SCHEMA license;
CREATE TABLE license.clusters (
  id text PRIMARY KEY, address text, secret text, user_address text, cluster_deployment_id text,
  is_enterprise_server boolean
);
INSERT INTO license.clusters VALUES
  ('localhost', 'grpc://localhost:1653', 'secret-of-localhost', 'grpc://localhost:1653', 'es-deployment', true),
  ('apac', 'grpc://apac.example:30650', 'secret-of-apac', 'grpcs://apac.example:443', 'deployment-1', false),
  ('emea', 'grpc://emea.example:30650', 'secret-of-emea', 'grpcs://emea.example:443', 'deployment-2', false),
  ('us-east', 'grpc://us-east.example:30650', 'secret-of-us-east', NULL, NULL, NULL);

CREATE SCHEMA auth;
CREATE TABLE auth.principals (subject text PRIMARY KEY, first_seen timestamp);
CREATE TABLE auth.auth_tokens (token_hash text PRIMARY KEY, subject text, expiration timestamp);
INSERT INTO auth.auth_tokens VALUES
  (encode(sha256('the-root-token-of-the-previous-server'), 'hex'), 'pach:root', NULL),
  (encode(sha256('the-token-of-a-robot-of-the-previous-server'), 'hex'), 'robot:ci',
    to_timestamp(2517934183) AT TIME ZONE 'UTC');

CREATE SCHEMA identity;
CREATE TABLE identity.config (issuer text, id_token_expiry text, rotation_token_expiry text);
INSERT INTO identity.config VALUES ('http://127.0.0.1:1658/', '24h', NULL);

CREATE SCHEMA collections;
CREATE TABLE collections.members (key text PRIMARY KEY, proto bytea);
CREATE TABLE collections.role_bindings (LIKE collections.members);
CREATE TABLE collections.auth_config (LIKE collections.members);
CREATE TABLE collections.enterpriseconfig (LIKE collections.members);
CREATE TABLE collections.license (LIKE collections.members);

INSERT INTO collections.role_bindings VALUES ('CLUSTER:',
  pg_temp.binding('pach:root', 'clusterAdmin')
  || pg_temp.binding('internal:auth-server', 'clusterAdmin')
  || pg_temp.binding('allClusterUsers', 'projectCreator')
  || pg_temp.binding('group:operators', 'licenseAdmin')
  || pg_temp.binding('robot:ci', 'clusterAdmin')
  || pg_temp.binding('user:ada@example.com', 'clusterAdmin'));

-- OIDCConfig: issuer, client ID, secret, redirect URI, scopes and localhost_issuer.
INSERT INTO collections.auth_config VALUES ('config',
  pg_temp.field(1, 'http://127.0.0.1:1658/') || pg_temp.field(2, 'pachd') || pg_temp.field(3, 'secret-of-client-pachd')
  || pg_temp.field(4, 'http://127.0.0.1:1657/authorization-code/callback')
  || pg_temp.field(5, 'openid') || pg_temp.field(5, 'email') || pg_temp.field(5, 'profile')
  || pg_temp.field(5, 'groups') || pg_temp.number(7, 1));

-- EnterpriseConfig: the server is its own license server.
INSERT INTO collections.enterpriseconfig VALUES ('config',
  pg_temp.field(1, 'grpc://localhost:1653') || pg_temp.field(2, 'localhost')
  || pg_temp.field(3, 'secret-of-localhost'));

-- LicenseRecord: the expiry, and an activation code that is signed with the key of authority.pub.
INSERT INTO collections.license VALUES ('license', pg_temp.field(2, pg_temp.number(1, 4070908800)) || pg_temp.field(1,
  'eyJ0b2tlbiI6IntcImV4cGlyeVwiOlwiMjA5OS0wMS0wMVQwMDowMDowMFpcIn0iLCJzaWduYXR1cmUiOiJYNlBMM0d0SXNJZVpR'
  'SEpBektCWVhhWVhFT2ZLWHJLUlJnaVZZcFhDaHJ3a1ZkN1N2MzN5bUpmWjU2amxNWlZZWUdaY2dzZURld2d0MFVVQW4yRFFIajU1'
  'cHVZSUc3U0dmemloU3hwK2NLVm9QS1MzZlVUd1JmTVF6R2lLa0RuOHpIdTdMUTJZTFJ1cHJXeTNUbFJWTWlWZFdVYlBwVEVWS3JK'
  'andQU3A1cU44a3o3SExoMmIwbndsVlhCWnlQUUdMNWdNTGZPbmVIc2t1ZExnS0d2UysyTWtKQ294MkJleGhKb2x0QUxyT0JnQ0xn'
  'S2x1WFNEV05oUkZ0Qmp2ZWJkVnJTV1doc2h3SXB5RVQ4dzR3K3E0NjZseUdxbjFKOExhRkVib0dFbWQ0T1FRVlh4MmFMRW9kanpo'
  'KzFMUkRsR3JBQUpzRmJLQ0lGSTMxMUZpL1JreGc9PSJ9'));
