- name: Create the user
  ansible.builtin.user:
    { name: "{{ presage_user }}", system: true, create_home: false, shell: /usr/sbin/nologin }

- name: Copy the package
  ansible.builtin.copy: { src: "{{ presage_package }}", dest: /var/cache/presage.tar.gz, mode: "644" }
  register: package

# The mark comes last, so that the next run repeats an installation that has failed.
- name: Install the package and its unit
  ansible.builtin.shell:
    cmd: |
      set -e
      rm -f /var/cache/presage.installed-*
      tar -xf /var/cache/presage.tar.gz -C /opt
      ln -sf /opt/presage/bin/presage /usr/bin/
      cp /opt/presage/node/examples/systemd/presage.service /etc/systemd/system/
      touch /var/cache/presage.installed-{{ package.checksum }}
    creates: /var/cache/presage.installed-{{ package.checksum }}
  register: installed
