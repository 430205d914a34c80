# Waits until the backbone is whole but for `longspan_except`, a list of nodes. With two of the three relays of a placement
# group away, its rooms take no messages: so the next relay is only taken when the last one is back in all its groups.

- name: Find the leader
  ansible.builtin.import_tasks: leader.yml

- name: Wait until the backbone is healthy
  ansible.builtin.shell: |
    printf '{"nodes":' && longspan -o json node ls && printf ',"groups":' && longspan -o json room groups && printf '}'
  delegate_to: "{{ longspan_leader }}"
  changed_when: false
  check_mode: false
  register: longspan_state
  until: longspan_away | difference(longspan_except) == []
  retries: 60
  delay: 2
  failed_when: false

- name: Check that the backbone is healthy
  ansible.builtin.assert:
    that: longspan_away | difference(longspan_except) == []
    fail_msg: >-
      Unavailable: {{ longspan_away | difference(longspan_except) | join(', ') }}. Check the node's log, and `longspan node ls`
      and `longspan room groups` on {{ longspan_leader }}, then rerun the playbook.
    quiet: true
