- name: Start the service
  ansible.builtin.systemd: { name: presage, state: started, enabled: true, daemon_reload: true }
  register: started

# systemd returns when the PoP is ready.
- name: Restart one PoP at a time
  ansible.builtin.systemd: { name: presage, state: restarted }
  throttle: 1
  when: started is not changed and (installed is changed or configured is changed or joined is changed)
