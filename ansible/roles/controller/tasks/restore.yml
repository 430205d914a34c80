# Only where no controller is left: others have the secrets.

- name: Check for existing controllers
  ansible.builtin.stat:
    path: /var/lib/longspan/controller/config.toml
  loop: "{{ groups['controller'] }}"
  delegate_to: "{{ item }}"
  register: longspan_left

- name: Recreate a controller with the saved secrets
  when: longspan_left.results | selectattr('stat.exists') | list == []
  block:
    - name: Restore the secrets
      ansible.builtin.shell: &secrets
        cmd: install -d -m 700 /var/lib/longspan/controller && base64 -d | tar -C /var/lib/longspan/controller --no-same-owner -xz
        stdin: "{{ longspan_saved.controller }}"
      changed_when: true
      no_log: true

    - name: Issue an etcd client certificate
      when: groups['etcd'] | default([]) | length > 0
      ansible.builtin.include_tasks: etcd.yml

    - name: Create the configuration
      ansible.builtin.include_role:
        name: backbone
        tasks_from: init
      vars:
        longspan_role: controller
        longspan_init_options: [--ca-dir, /var/lib/longspan/controller]

    # It made new ones.
    - name: Restore the secrets again
      ansible.builtin.shell: *secrets
      changed_when: true
      no_log: true
