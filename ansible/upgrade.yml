# Brings longspan_package to all hosts, one at a time and without interrupting classes. Stops at the first node that does not
# come back. An older package is a rollback, which does not wait for nodes that were broken before it began.
# The backbone version is held until all checks have passed, so a rollback is possible after any failure.

- name: Validate the inventory and the hosts
  ansible.builtin.import_playbook: check.yml
  vars:
    longspan_upgrades: true

- name: Find broken nodes
  hosts: controller:relay:edge:monitoring
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Survey the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: survey

    # A bad release may have left no leader, and must not prevent its own repair.
    - name: Hold the backbone version
      when: longspan_leader != ''
      ansible.builtin.import_role:
        name: backbone
        tasks_from: hold

- name: Repair hosts with broken nodes
  hosts: &broken longspan_broken_controller:longspan_broken_relay:longspan_broken_edge
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Upgrade the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: upgrade

# Otherwise each run would take a bad release to one more host.
- name: Continue an upgrade only if they have recovered
  hosts: *broken
  become: true
  gather_facts: false
  any_errors_fatal: true
  roles:
    - backbone
  tasks:
    - name: Check the nodes
      when: not longspan_is_rollback
      ansible.builtin.import_role:
        name: backbone
        tasks_from: serving

- name: Upgrade followers, the leader, relays, edges and monitoring
  hosts: longspan_healthy_controller:longspan_leader:longspan_healthy_relay:longspan_healthy_edge:longspan_healthy_monitoring
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tasks:
    - name: Upgrade the host
      ansible.builtin.import_role:
        name: backbone
        tasks_from: upgrade

- name: Load the alerts of this release
  hosts: monitoring
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Reload Prometheus
      ansible.builtin.import_role:
        name: monitoring
        tasks_from: reload

- name: Check that a rollback has left every node in service
  hosts: controller:relay:edge
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Check the nodes
      when: longspan_is_rollback
      ansible.builtin.import_role:
        name: backbone
        tasks_from: serving

- name: Let the backbone version rise
  hosts: controller:relay:edge:monitoring
  become: true
  gather_facts: false
  roles:
    - backbone
  tasks:
    - name: Release the hold
      when: not ansible_check_mode
      ansible.builtin.import_role:
        name: backbone
        tasks_from: release
