# Rotates credentials without interrupting classes: the etcd certificates, the admin token and the room ticket secret. Select
# one with `--tags etcd`, `token` or `tickets`. Nodes renew their own certificates. `--tags keys`, which never runs by
# default, copies the token signing keys from the controller longspan_keys_from to the others.

- name: Validate the inventory and the hosts
  ansible.builtin.import_playbook: check.yml
  tags: always

# etcd and the controllers reload them for each connection.
- name: Renew the etcd member certificates
  hosts: etcd
  become: true
  gather_facts: false
  roles:
    - backbone
  tags: etcd
  tasks:
    - name: Renew the certificate
      ansible.builtin.import_role:
        name: etcd
        tasks_from: certificate
      vars:
        longspan_renew: true
        longspan_pem_folder: /etc/etcd/pem
        longspan_pem_owner: etcd

- name: Renew the etcd client certificates
  hosts: controller
  become: true
  gather_facts: false
  roles:
    - backbone
  tags: etcd
  tasks:
    - name: Renew the certificate
      when: groups['etcd'] | default([]) | length > 0
      ansible.builtin.include_role:
        name: etcd
        tasks_from: certificate
        apply:
          tags: etcd
      vars:
        longspan_renew: true
        longspan_pem_folder: /var/lib/longspan/controller
        longspan_pem_owner: longspan

- name: Generate new controller secrets
  hosts: controller
  become: true
  gather_facts: false
  roles:
    - backbone
  tags: [token, tickets]
  tasks:
    - name: Find the leader
      ansible.builtin.import_role:
        name: backbone
        tasks_from: leader

    - name: Generate the secrets
      ansible.builtin.command: openssl rand -hex 32
      loop: [admin-token, ticket-secret]
      delegate_to: "{{ longspan_leader }}"
      run_once: true
      changed_when: true
      no_log: true
      register: longspan_made

    # So that the secrets change once for all nodes, when another controller takes over.
    - name: Schedule the leader to restart last
      ansible.builtin.group_by:
        key: "longspan_{{ 'leader' if inventory_hostname == longspan_leader else 'followers' }}"

- name: Rotate the controller secrets, followers first
  hosts: longspan_followers:longspan_leader
  become: true
  gather_facts: false
  serial: 1
  max_fail_percentage: 0
  roles:
    - backbone
  tags: [token, tickets]
  tasks:
    - name: Write the admin token
      ansible.builtin.copy:
        content: "{{ longspan_made.results[0].stdout }}"
        dest: /var/lib/longspan/controller/admin-token
        owner: longspan
        group: longspan
        mode: "0600"
      no_log: true
      tags: token

    - name: Write the room ticket secret
      ansible.builtin.copy:
        content: "{{ longspan_made.results[1].stdout }}"
        dest: /var/lib/longspan/controller/ticket-secret
        owner: longspan
        group: longspan
        mode: "0600"
      no_log: true
      tags: tickets

    - name: Restart the controller
      ansible.builtin.import_role:
        name: backbone
        tasks_from: restart
      vars:
        longspan_role: controller

- name: Copy the token signing keys
  hosts: controller
  become: true
  gather_facts: false
  roles:
    - backbone
  tags: [never, keys]
  tasks:
    - name: Read the keys
      ansible.builtin.slurp:
        src: /var/lib/longspan/controller/jwt-keys.toml
      delegate_to: "{{ longspan_keys_from }}"
      run_once: true
      no_log: true
      register: longspan_keys

    # The leader sends them to the edges.
    - name: Write the keys
      ansible.builtin.copy:
        content: "{{ longspan_keys.content | b64decode }}"
        dest: /var/lib/longspan/controller/jwt-keys.toml
        owner: longspan
        group: longspan
        mode: "0600"
      no_log: true
