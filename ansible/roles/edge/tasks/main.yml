# The package only recommends them. Edges transcode and export by default.
- name: Install ffmpeg and the fonts for exports
  when:
    - longspan_ffmpeg | default(true) | bool
    - longspan_settings['transcoding.jobs'] | default(1) | int > 0
    - missing | length > 0
  ansible.builtin.apt:
    name: "{{ missing }}"
    install_recommends: false
    update_cache: true
    cache_valid_time: 3600
  vars:
    fonts: [fontconfig, fonts-dejavu-core, fonts-noto-cjk, fonts-noto-color-emoji, fonts-noto-core]
    missing: "{{ (fonts + ([] if 'transcoding.ffmpeg' in longspan_settings else ['ffmpeg'])) | difference(longspan_installed) }}"

- name: Run an edge
  ansible.builtin.import_role:
    name: backbone
    tasks_from: node
  vars:
    longspan_role: edge
