longspan_database_ca_path: /etc/longspan-database-ca.pem

# After `show`. Empty if the leader's release has no database.
longspan_database: "{{ longspan_database_shown.stdout | default('{}', true) | from_json }}"

longspan_database_options: >-
  {{ (['--ca-file', longspan_database_ca_path] if longspan_database_ca else [])
     + (['--countries', longspan_database_countries | join(',')] if longspan_database_countries else []) }}

longspan_database_has_ca: "{{ longspan_database_ca | length > 0 or 'sslrootcert=/' in longspan_database_url }}"

# Options that the controllers accept and PostgreSQL's tools do not.
longspan_database_dropped:
  [pgbouncer, supa, connection_limit, pool_, statement_cache_size, uselibpqcompat, schema, sslrootcert=system]

# As the controllers do, the tools verify the server unless it is local or the URL disables TLS.
longspan_database_sslmode: >-
  {{ 'verify-full' if longspan_database_has_ca
     or longspan_database_url is not search('@(localhost|127[.][0-9.]+|.::1.)(:[0-9]+)?([/?]|$)') else 'disable' }}

# PostgreSQL's tools get the password apart from the URL, because every user can read their arguments. In a URL's password,
# + is not a space.
longspan_database_login:
  - >-
    {{ longspan_database_url | regex_replace('^([^/]*//[^:@/]*):[^/]*@', '\1@')
       | regex_replace('sslmode=(allow|prefer)', 'sslmode=' ~ longspan_database_sslmode)
       | regex_replace('sslmode=require' if longspan_database_has_ca else 'sslmode=(require|verify-ca)', 'sslmode=verify-full')
       | regex_replace('sslmode=no-verify', 'sslmode=require&sslrootcert=/nonexistent')
       | regex_replace('(?<=[?&])(' ~ longspan_database_dropped | join('|') ~ ')[^&]*&?', '') }}
  - "{{ longspan_database_url | urlsplit('password') | default('', true) | replace('+', '%2B') | urldecode }}"
