# Sets up a cluster with a job, and deploys releases of that job. zraft must be installed on each host.
#
#   ansible-playbook -i inventory.yaml playbook.yaml -e release=1 -e source=$HOME/my-job
#
# A second run changes nothing. Give another release to deploy it, or edit job in the inventory to change the command.
# The run fails if the job does not come up, unless zraft job stop has stopped it. --check needs hosts that are set up.
# If a run fails after it has switched the link, repair the cause, and run zraft job restart on one host.
- name: Set up the hosts
  hosts: zraft
  gather_facts: false
  any_errors_fatal: true
  vars: &variables
    first_host: "{{ groups.zraft[0] }}"
    job_path: "{{ app }}/current/.venv/bin:/usr/local/bin:/usr/bin:/bin"
    zraft: "{{ zraft_command | default('/opt/zraft/bin/zraft') }}"
    cluster_file: "{{ app }}/.zraft/cluster.yaml"
  environment: &environment
    ZRAFT_DIR: "{{ app }}/.zraft"

  tasks:
    - name: Copy the release
      ansible.builtin.copy:
        src: "{{ source }}/"
        dest: "{{ app }}/releases/{{ release }}/"
        mode: preserve

    # If your job has a virtual environment, create it here, as .venv in the release.

    - name: Point the link at the release
      ansible.builtin.file:
        path: "{{ app }}/current"
        src: releases/{{ release }}
        state: link
        follow: false
        force: "{{ ansible_check_mode }}"  # --check has not copied the release.
      register: link

    - name: Create the cluster
      when: inventory_hostname == first_host
      ansible.builtin.command:
        cmd: "{{ zraft }} init --name prod --id {{ inventory_hostname }} --listen {{ listen }}"
        creates: "{{ cluster_file }}"

    - name: Look for a node
      ansible.builtin.stat:
        path: "{{ cluster_file }}"
      register: node

    - name: Add the hosts that have no node
      when: not node.stat.exists
      block:
        - name: Create a join token
          delegate_to: "{{ first_host }}"
          ansible.builtin.command: "{{ zraft }} token create --ttl 600 --dir {{ hostvars[first_host].app | quote }}/.zraft"
          register: token
          no_log: true

        - name: Join the cluster
          throttle: 1
          ansible.builtin.command:
            cmd: "{{ zraft }} join --id {{ inventory_hostname }} --listen {{ listen }} --timeout 60"
            stdin: "{{ token.stdout }}"

    - name: Check that the node serves
      ansible.builtin.command: "{{ zraft }} health --ready --timeout 60"
      check_mode: false
      changed_when: false

# The hosts take turns. If one fails, the playbook ends before it touches the next.
- name: Give each host the job
  hosts: zraft
  gather_facts: false
  serial: 1
  vars: *variables
  environment: *environment

  tasks:
    # Ansible's chdir would resolve the link, and --cwd keeps it.
    - name: Set the job
      ansible.builtin.command: >-
        {{ zraft }} job set --json {{ '--dry-run' if ansible_check_mode else '' }}
        --cwd {{ app | quote }}/current -- {{ job }}
      check_mode: false
      environment:
        PATH: "{{ job_path }}"
      register: saved
      changed_when: saved.rc == 0 and (saved.stdout | from_json).changed

- name: Deploy the release
  hosts: zraft
  gather_facts: false
  vars: *variables
  environment: *environment

  tasks:
    - name: Look whether the job is stopped
      run_once: true
      ansible.builtin.command: "{{ zraft }} job status --json --timeout 5"
      check_mode: false
      register: before
      changed_when: false
      failed_when: before.rc not in [0, 1] or not before.stdout

    - name: Restart the job in the new release
      when:
        - ansible_play_hosts | map("extract", hostvars, "link") | select("changed") | list | length > 0
        - (before.stdout | from_json).phase != "stopped"
      run_once: true
      ansible.builtin.command: "{{ zraft }} job restart"

    # A program may fail while it loads, so its run must last. After a crash loop, that takes up to a minute.
    - name: Wait until the job runs, unless it is stopped
      when: not ansible_check_mode
      run_once: true
      ansible.builtin.command: "{{ zraft }} job status --json --timeout 5"
      register: after
      vars:
        state: "{{ after.stdout | default('{}', true) | from_json }}"
      changed_when: false
      failed_when: not (state.get("phase") == "stopped" or (after.rc == 0 and state.age_ms >= 5000))
      until: after is not failed
      retries: "{{ job_retries | default(45) }}"
      delay: 2
