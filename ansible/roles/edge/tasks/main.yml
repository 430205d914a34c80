# The package only recommends them. Exports run on edges that transcode.
- name: Install the fonts for exports
  when: longspan_settings['transcoding.jobs'] | default(0) | int > 0 and missing | length > 0
  ansible.builtin.apt:
    name: "{{ missing }}"
    update_cache: true
    cache_valid_time: 3600
  vars:
    fonts: [fontconfig, fonts-dejavu-core, fonts-noto-cjk, fonts-noto-color-emoji, fonts-noto-core]
    missing: "{{ fonts | difference(longspan_installed) }}"

- name: Run an edge
  ansible.builtin.import_role:
    name: backbone
    tasks_from: node
  vars:
    longspan_role: edge
