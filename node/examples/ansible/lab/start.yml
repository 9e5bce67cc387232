# A namespace has no systemd. The PoP holds a lock for as long as it runs.
- name: Start the PoP, or restart it after a change
  ansible.builtin.shell:
    chdir: "{{ presage_dir }}"
    cmd: |
      set -e
      if ! flock --nonblock lock true; then
        {{ 'kill "$(cat pid)"; flock lock true' if configured is changed or joined is changed else 'exit' }}
      fi
      setsid flock --no-fork lock presage start --config presage.toml < /dev/null >> log 2>&1 &
      echo $! | tee pid
  register: started
  changed_when: started.stdout != ''
