# Writes the settings of the service of `longspan_role`. With `longspan_later` it only finds out whether they change.

# The service ignores variables that it does not know, and refuses values that do not fit.
- name: Read the configuration schema
  when: longspan_settings | length > 0
  ansible.builtin.command: longspan -o json config schema
  changed_when: false
  check_mode: false
  # Before the first installation there is nobody to ask.
  failed_when: not ansible_check_mode and longspan_schema.rc != 0
  register: longspan_schema

- name: Check that the settings exist
  when: longspan_settings | length > 0 and longspan_schema.rc == 0
  ansible.builtin.assert:
    that: unknown == []
    fail_msg: "longspan_settings: unknown keys {{ unknown | join(', ') }}; see `longspan config schema`"
    quiet: true
  vars:
    unknown: "{{ longspan_settings | difference(longspan_schema.stdout | from_json | map(attribute='key')) }}"

- name: Write the settings
  ansible.builtin.template:
    src: settings.j2
    dest: "/etc/default/longspan-{{ longspan_role }}"
    mode: "0640"
  check_mode: "{{ ansible_check_mode or longspan_later }}"
  register: longspan_written

- name: Validate the settings
  when: longspan_written is changed and longspan_starts and not ansible_check_mode
  ansible.builtin.command:
    argv: "{{ ['longspan', '-o', 'json', 'config', 'validate', longspan_config] + ['--set'] | product(sets) | flatten }}"
  vars:
    sets: "{{ longspan_node_settings.items() | map('join', '=') }}"
  changed_when: false
  register: longspan_validated

- name: Show the warnings about the settings
  when: longspan_validated is not skipped and found | length > 0
  ansible.builtin.debug:
    msg: "{{ found }}"
  vars:
    found: "{{ (longspan_validated.stdout | from_json).warnings | default([]) }}"
