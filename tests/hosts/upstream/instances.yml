- name: Launch an instance
  hosts: localhost
  gather_facts: false
  tasks:
    - amazon.aws.ec2_key:
        name: ansible
        key_material: "{{ lookup('file', key_file + '.pub') }}"
    - amazon.aws.ec2_security_group:
        name: ansible
        description: SSH from this machine
        rules:
          - proto: tcp
            ports: [22]
            cidr_ip: "{{ machine }}"
    - amazon.aws.ec2_ami_info:
        owners: ["136693071363"]
        filters:
          name: debian-12-*
      register: debian
    - amazon.aws.ec2_instance:
        name: by-ansible
        image_id: "{{ (debian.images | sort(attribute='creation_date') | last).image_id }}"
        instance_type: t3.micro
        key_name: ansible
        security_group: ansible
        tags:
          Owner: ansible
          Role: web
        wait: true
    - ansible.builtin.meta: refresh_inventory

- name: Configure the instance, found by its tags
  hosts: role_web
  gather_facts: false
  tasks:
    - ansible.builtin.wait_for_connection:
        timeout: 90
    - ansible.builtin.setup:
    - amazon.aws.ec2_metadata_facts:
    - ansible.builtin.assert:
        that:
          - ansible_facts.distribution == "Debian"
          - ansible_facts.ec2_instance_id == inventory_hostname
    - become: true
      ansible.builtin.copy:
        content: made by ansible
        dest: /etc/motd
        mode: "0644"

- name: Make an image of it, and terminate it
  hosts: localhost
  gather_facts: false
  tasks:
    - amazon.aws.ec2_ami:
        instance_id: "{{ groups.role_web | first }}"
        name: by-ansible
        wait: true
      register: image
    - amazon.aws.ec2_ami:
        image_id: "{{ image.image_id }}"
        delete_snapshot: true
        state: absent
    - amazon.aws.ec2_instance:
        instance_ids: "{{ groups.role_web }}"
        state: absent
        wait: true
    - amazon.aws.ec2_instance_info:
        filters:
          instance-state-name: [pending, running, shutting-down, stopping, stopped]
          tag:Owner: ansible
      register: left
    - ansible.builtin.assert:
        that: left.instances | length == 0
