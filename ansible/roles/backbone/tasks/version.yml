# Sets longspan_version, and refuses a package that is older than it. After `survey` and `leader`.

- name: Ask the leader for the backbone version
  ansible.builtin.command: longspan -o json version
  delegate_to: "{{ longspan_leader or inventory_hostname }}"
  run_once: true
  changed_when: false
  check_mode: false
  register: longspan_version_shown
  until: longspan_version_shown.rc in longspan_version_answers
  retries: "{{ longspan_wait_s | int // 2 }}"
  delay: 2
  failed_when: false

- name: Check that the leader has answered
  ansible.builtin.assert:
    that: longspan_version_shown.rc in longspan_version_answers
    fail_msg: >-
      Cannot hold or release the backbone version, because no leader answers: {{ longspan_version_shown.stderr | default('') }}.
      Without a hold it rises 60 s after all nodes run the new release. Check `longspan status`, then rerun the playbook.
    quiet: true
  run_once: true

- name: Refuse a package that is older than the backbone version
  when: release != ''
  ansible.builtin.assert:
    that: release is version(longspan_version.version, '>=')
    fail_msg: >-
      Cannot roll back to {{ longspan_newer.stdout }}: the backbone version is {{ longspan_version.version }}. It never falls, and
      older nodes are refused. Install a package of {{ longspan_version.version }}, or restore a backup from before the upgrade.
    quiet: true
  run_once: true
  vars:
    release: "{{ longspan_newer.stdout | default('') | regex_findall('^[0-9]+[.][0-9]+') | join }}"
