- name: Remove the lab, except for the operator's directory
  hosts: localhost
  gather_facts: false
  tasks:
    - name: Stop the PoPs, and delete their namespaces
      ansible.builtin.shell:
        cmd: ip netns pids presage-{{ item }} | xargs --no-run-if-empty kill -KILL; ip netns delete presage-{{ item }}
        removes: /run/netns/presage-{{ item }}
      loop: "{{ groups.pops }}"

    - name: Delete the network
      ansible.builtin.shell: if ip link show presage; then ip link delete presage; fi
      register: bridge
      changed_when: bridge.stdout != ''

    - name: Delete the files of the PoPs
      ansible.builtin.file: { path: "{{ playbook_dir }}/pops", state: absent }
