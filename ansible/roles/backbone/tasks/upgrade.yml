# Brings the new package to this machine. For a play with `serial: 1`.

- name: Check that all other nodes are healthy
  when: inventory_hostname == ansible_play_hosts_all[0]
  ansible.builtin.include_tasks: whole.yml
  vars:
    longspan_except: ["{{ inventory_hostname }}", "{{ inventory_hostname }}-edge"]

# The package restarts what runs. A node that is told to stop hands over first.
- name: Upgrade the package
  ansible.builtin.include_role:
    name: common
    tasks_from: package
  vars:
    longspan_package_state: latest

- name: Wait for the host's nodes to recover
  when: not ansible_check_mode
  ansible.builtin.include_tasks: wait.yml
  loop: "{{ longspan_machine.nodes }}"
  loop_control:
    loop_var: longspan_role
