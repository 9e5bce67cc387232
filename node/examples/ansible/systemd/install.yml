- name: Create the user
  ansible.builtin.user:
    { name: "{{ presage_user }}", system: true, create_home: false, shell: /usr/sbin/nologin }

- name: Copy the package
  ansible.builtin.copy: { src: "{{ presage_package }}", dest: /var/cache/presage.tgz, mode: "644" }
  register: package

# The mark comes last, so that the next run repeats an installation that has failed.
- name: Install the package and its unit
  ansible.builtin.shell:
    cmd: |
      set -e
      rm -f /var/cache/presage.installed-*
      npm install --global --ignore-scripts --no-audit /var/cache/presage.tgz
      cp "$(npm root --global)/presage/node/examples/systemd/presage.service" /etc/systemd/system/
      touch /var/cache/presage.installed-{{ package.checksum }}
    creates: /var/cache/presage.installed-{{ package.checksum }}
  register: installed
