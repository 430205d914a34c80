# Finds out whether an upgrade is a rollback, and which of this host's nodes are broken. A bad release may have left neither
# a leader nor a binary that runs.

- name: Copy the package
  ansible.builtin.import_role:
    name: common
    tasks_from: upload

- name: Check whether the installed package is newer
  when: longspan_package != '' and not ansible_check_mode
  ansible.builtin.shell: |
    version=$(dpkg-deb -f /var/cache/longspan.deb Version)
    echo "$version"
    dpkg --compare-versions "$(dpkg-query -W -f '${Version}' longspan)" gt "$version"
  changed_when: false
  failed_when: false
  register: longspan_newer

- name: Check whether the nodes are ready
  ansible.builtin.shell: "{{ longspan_probe }}" # noqa: command-instead-of-shell
  changed_when: false
  check_mode: false
  register: longspan_probed

- name: Find the leader
  ansible.builtin.import_tasks: leader.yml
  vars:
    longspan_needs_leader: false

- name: Ask the leader for the nodes
  ansible.builtin.shell: "{{ longspan_query }}" # noqa: command-instead-of-shell
  delegate_to: "{{ longspan_leader or inventory_hostname }}"
  run_once: true
  changed_when: false
  check_mode: false
  failed_when: false
  register: longspan_queried

- name: Note what is broken
  ansible.builtin.set_fact:
    longspan_is_rollback: >-
      {{ 0 in ansible_play_hosts | map('extract', hostvars, 'longspan_newer') | map(attribute='rc', default=1) | list }}
    longspan_broken: "{{ longspan_machine.nodes | select('in', longspan_unready + unavailable) | list }}"
  vars:
    unavailable: >-
      {{ longspan_ids | dict2items | selectattr('value', 'in', longspan_own_away) | map(attribute='key') | list
         if longspan_queried.rc == 0 else ['controller'] }}

# A host with several nodes is taken once, with the first of them.
- name: Schedule the host
  ansible.builtin.group_by:
    key: >-
      longspan_{{ 'broken_' ~ longspan_broken[0] if longspan_broken else 'leader' if inventory_hostname == longspan_leader
                  else 'healthy_' ~ (longspan_machine.nodes + ['monitoring']) | first }}
  changed_when: false
