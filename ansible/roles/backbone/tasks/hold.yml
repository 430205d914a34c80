# Holds the backbone version, unless it is held already or cannot rise under this leader. After `survey` and `leader`.

- name: Read the version
  ansible.builtin.import_tasks: version.yml

- name: Hold the backbone version
  when: longspan_needs_hold and not ansible_check_mode
  ansible.builtin.command:
    argv: [longspan, version, hold, --reason, "{{ longspan_hold_reason }}"]
  delegate_to: "{{ longspan_leader or inventory_hostname }}"
  run_once: true
  changed_when: longspan_held.rc == 0
  register: longspan_held
  until: longspan_held.rc in longspan_version_answers
  retries: "{{ longspan_wait_s | int // 2 }}"
  delay: 2
  failed_when: false

# It may have risen just before the hold.
- name: Read the version again
  ansible.builtin.import_tasks: version.yml

- name: Check that the version is held
  when: not ansible_check_mode
  ansible.builtin.assert:
    that: not longspan_needs_hold
    fail_msg: >-
      Cannot hold the backbone version: {{ longspan_held.stderr | default('', true) or 'the leader has changed' }}. Without a
      hold it rises 60 s after all nodes run the new release. Rerun the playbook.
    quiet: true
  run_once: true
