# Runs longspan_script on the leader, where $url is the database and $key is longspan_key. Sets longspan_ran.

- name: Run PostgreSQL's tools
  ansible.builtin.shell:
    cmd: |
      set -e -o pipefail
      for name in url PGPASSWORD key; do IFS= read -r $name; done
      export PGPASSWORD key PGCONNECT_TIMEOUT=10 PGSSLMODE={{ longspan_database_sslmode }}
      export PGSSLROOTCERT={{ longspan_database_ca_path if longspan_database_ca else '/etc/ssl/certs/ca-certificates.crt' }}
      {{ longspan_script }}
    stdin: "{{ (longspan_database_login + [longspan_key | default('')]) | join('\n') }}"
  args:
    executable: /bin/bash
  delegate_to: "{{ longspan_leader }}"
  changed_when: false
  failed_when: false
  no_log: true
  register: longspan_ran

# The task with the secret shows no error.
- name: Check the result
  ansible.builtin.assert:
    that: longspan_ran.rc == 0
    fail_msg: "longspan_database_url: {{ longspan_ran.stderr }}"
    quiet: true
