# Builds a cluster, adds new machines to it, and applies charter.toml. A second run changes nothing.
# See docs/guides/cluster.md#ansible-and-kubernetes. The settings are in group_vars/all.yml.
#
#   ansible-playbook --inventory inventory.yml playbook.yml
- name: Sign the documents
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Create the cluster
      ansible.builtin.command: presage keys cluster --name {{ presage_cluster | quote }} --dir {{ presage_operator | quote }} --json
      register: cluster
      changed_when: cluster.rc == 0 and (cluster.stdout | from_json).changed

    # Later charters go through `presage apply`, so that no token carries one that has failed its canary.
    - name: Sign the first charter
      ansible.builtin.command:
        argv: [presage, keys, charter, "{{ presage_charter }}", --dir, "{{ presage_operator }}"]
        creates: "{{ presage_operator }}/charter.pem"

    - name: Approve the PoPs
      ansible.builtin.command: >-
        presage keys invite --dir {{ presage_operator | quote }} --json --bootstrap {{ presage_bootstrap | join(',') }}
        {% for pop in groups.pops %} {{ pop }}:{{ hostvars[pop].presage_region }}@{{ hostvars[pop].presage_address }} {% endfor %}
      register: invited
      changed_when: invited.rc == 0 and (invited.stdout | from_json).changed

- name: Set up the PoPs
  hosts: pops
  gather_facts: false
  become: true
  tasks:
    - name: Install Presage
      ansible.builtin.include_tasks: "{{ presage_platform }}/install.yml"

    - name: Create the directory for the keys
      ansible.builtin.file:
        { path: "{{ presage_dir }}", state: directory, owner: "{{ presage_user }}", mode: "700" }

    - name: Write the configuration
      ansible.builtin.template:
        {
          src: presage.toml.j2,
          dest: "{{ presage_dir }}/presage.toml",
          owner: "{{ presage_user }}",
          mode: "600",
        }
      register: configured

    - name: Join the cluster
      ansible.builtin.command:
        argv: [runuser, --user, "{{ presage_user }}", --, presage, join, "-", --json]
        chdir: "{{ presage_dir }}"
        stdin: "{{ lookup('file', presage_operator ~ '/tokens/' ~ inventory_hostname) }}"
      register: joined
      changed_when: joined.rc == 0 and (joined.stdout | from_json).changed
      # The token must not reach a log, so the next task shows the error.
      no_log: true
      failed_when: false

    - name: Report why joining has failed
      ansible.builtin.fail: { msg: "{{ joined.stderr }}" }
      when: joined.rc != 0

    - name: Start Presage
      ansible.builtin.include_tasks: "{{ presage_platform }}/start.yml"

    - name: Wait until the cluster decides
      ansible.builtin.command: presage status --json --config {{ presage_dir | quote }}/presage.toml
      register: status
      until: status.rc == 0 and (status.stdout | from_json).mode == 'agreed'
      retries: 60
      delay: 5
      changed_when: false

- name: Apply the charter
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Try it on one PoP, and put it into effect on all
      ansible.builtin.command:
        argv: [presage, apply, "{{ presage_charter }}", --dir, "{{ presage_operator }}", --json]
      register: applied
      changed_when: applied.rc == 0 and (applied.stdout | from_json).outcome != 'unchanged'
