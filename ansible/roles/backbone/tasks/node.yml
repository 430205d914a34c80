# Makes this machine a node with the role `longspan_role`, and keeps its settings. `leader` was asked before.

- name: Check for an existing node
  ansible.builtin.stat:
    path: "{{ longspan_config }}"
  register: longspan_node

- name: Join the backbone
  when: not longspan_node.stat.exists and longspan_starts and not ansible_check_mode
  ansible.builtin.include_tasks: join.yml

# A node that runs gets them together with its restart, when it is its turn.
- name: Write the settings
  ansible.builtin.import_tasks: settings.yml
  vars:
    longspan_later: "{{ longspan_node.stat.exists and longspan_starts }}"

- name: Schedule a restart
  when: longspan_node.stat.exists and longspan_starts and longspan_written is changed
  ansible.builtin.group_by:
    key: "longspan_restart_{{ longspan_role }}"

- name: Start the node
  when: longspan_starts
  ansible.builtin.systemd:
    name: "longspan-{{ longspan_role }}"
    enabled: true
    state: started
