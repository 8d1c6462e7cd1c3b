-- The database `dex` of a small enterprise server, with the columns that a migration reads.

CREATE TABLE client (
  id text PRIMARY KEY, name text, secret text, redirect_uris bytea, trusted_peers bytea, public boolean
);
INSERT INTO client VALUES
  ('pachd', 'Server', 'secret-of-client-pachd', '["http://127.0.0.1:1657/authorization-code/callback"]', 'null', false),
  ('emea', 'EMEA', 'secret-of-client-emea', '["http://emea.example:30657/authorization-code/callback"]', '[]', false);

CREATE TABLE connector (id text PRIMARY KEY, type text, name text, resource_version text, config bytea);
INSERT INTO connector VALUES
  ('directory', 'ldap', 'Staff', '1', '{
    "host": "ldap.example:636", "bindDN": "cn=reader,dc=example", "bindPW": "secret-of-ldap",
    "userSearch": {
      "baseDN": "ou=people,dc=example", "username": "uid", "idAttr": "uid", "emailAttr": "mail", "nameAttr": "cn"
    },
    "groupSearch": {
      "baseDN": "ou=groups,dc=example", "userMatchers": [{"userAttr": "DN", "groupAttr": "member"}], "nameAttr": "cn"
    }
  }'),
  -- Muster does not support this type.
  ('hub', 'github', 'GitHub', '1', '{"clientID": "muster", "clientSecret": "secret-of-github"}');

CREATE TABLE password (email text PRIMARY KEY);
