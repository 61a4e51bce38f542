- name: Install Nomad
  hosts: all
  become: true
  vars:
    nomad_data_dir: /var/lib/nomad
  tasks:
    - name: Download Nomad
      ansible.builtin.get_url:
        url: https://releases.hashicorp.com/nomad/{{ nomad_version }}/nomad_{{ nomad_version }}_linux_amd64.zip
        dest: /tmp/nomad.zip
        mode: "0644"
        timeout: 120
    - name: Unpack it
      ansible.builtin.shell: python3 -m zipfile -e /tmp/nomad.zip /usr/local/bin && chmod 755 /usr/local/bin/nomad
    - name: Create the configuration directory
      ansible.builtin.file:
        path: /etc/nomad.d
        state: directory
        mode: "0755"
    - name: Write the configuration
      ansible.builtin.template:
        src: nomad.hcl.j2
        dest: /etc/nomad.d/nomad.hcl
        mode: "0644"
    - name: Install the unit
      ansible.builtin.copy:
        src: nomad.service
        dest: /etc/systemd/system/nomad.service
        mode: "0644"
    - name: Remove the identity of the build instance
      ansible.builtin.shell: |
        rm -f /tmp/nomad.zip /home/admin/.ssh/authorized_keys /root/.ssh/authorized_keys /etc/ssh/ssh_host_*
        truncate --size 0 /etc/machine-id
