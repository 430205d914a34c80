- name: Issue an etcd client certificate
  when: groups['etcd'] | default([]) | length > 0
  ansible.builtin.include_tasks: etcd.yml

- name: Run a controller
  ansible.builtin.import_role:
    name: backbone
    tasks_from: node
  vars:
    longspan_role: controller
