- name: Install the CA
  ansible.builtin.import_tasks: ca.yml

# A machine may have a newer client than Debian's, for a newer server.
- name: Install PostgreSQL's client
  when: longspan_installed | select('match', 'postgresql-client-[0-9]') | list == []
  ansible.builtin.apt:
    name: postgresql-client
    update_cache: true
    cache_valid_time: 3600
