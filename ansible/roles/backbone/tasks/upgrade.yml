# Brings the package to this host. For a play with `serial: 1`, after `survey`.

- name: Check that all nodes are healthy
  when: not longspan_is_repair and inventory_hostname == ansible_play_hosts_all[0]
  ansible.builtin.include_tasks: whole.yml

# A broken controller does not wait, because there may be no leader until it is back.
- name: Check that messages continue without this relay
  when: longspan_is_repair and 'relay' in longspan_healthy and 'controller' not in longspan_broken and not ansible_check_mode
  ansible.builtin.include_tasks: whole.yml
  vars:
    longspan_blocking: "{{ longspan_absent }}"

# The package restarts what runs. A node that is told to stop hands over first.
- name: Install the package
  ansible.builtin.import_role:
    name: common
    tasks_from: package
  vars:
    longspan_package_state: latest

# Whether they come back is checked later: they may need other hosts to be repaired first.
- name: Start the broken nodes that do not run
  ansible.builtin.shell: # noqa: command-instead-of-module
    cmd: systemctl is-active longspan-{{ item }} || systemctl restart longspan-{{ item }}
  loop: "{{ longspan_broken }}"
  changed_when: true
  failed_when: false

# There was no hold so far if there was no leader, or one that has no backbone version.
- name: Hold the backbone version as soon as a leader can
  when: "'controller' in longspan_machine.nodes and not longspan_is_rollback and not ansible_check_mode"
  vars:
    longspan_needs_leader: false
  block:
    - name: Find the leader
      ansible.builtin.include_tasks: leader.yml

    - name: Hold the version
      ansible.builtin.include_tasks: hold.yml

- name: Wait for the nodes that were healthy
  when: longspan_healthy != [] and not ansible_check_mode
  ansible.builtin.include_tasks: wait.yml
  vars:
    longspan_awaited: "{{ longspan_healthy }}"
    longspan_blocking: "{{ longspan_own_away if longspan_is_repair else longspan_away }}"
