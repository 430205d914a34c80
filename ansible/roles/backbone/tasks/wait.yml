# Waits until the node with the role `longspan_role` does its work again, so that the next one may be taken.

# As the service sees it: with its settings over the file.
- name: Read the node's configuration
  ansible.builtin.shell: |
    set -a && . /etc/default/longspan-{{ longspan_role }} && exec longspan -o json config show {{ longspan_config }}
  changed_when: false
  check_mode: false
  register: longspan_shown

- name: Wait until the node is ready
  ansible.builtin.uri:
    url: "http://{{ longspan_values['admin.listen'] | replace('0.0.0.0', '127.0.0.1') | replace('[::]', '[::1]') }}/readyz"
    return_content: true
  register: longspan_ready
  until: longspan_ready.content | default('') is match('ready')
  retries: 60
  delay: 2
  failed_when: false

- name: Check that the node is ready
  ansible.builtin.assert:
    that: longspan_ready.content | default('') is match('ready')
    fail_msg: >-
      The {{ longspan_role }} on {{ inventory_hostname }} is not ready: {{ longspan_ready.content | default('', true) | trim
      or longspan_ready.msg }}. Check `journalctl -u longspan-{{ longspan_role }}` on that host, then rerun the playbook.
    quiet: true

- name: Wait until the backbone is healthy
  ansible.builtin.import_tasks: whole.yml
  vars:
    longspan_except: []
