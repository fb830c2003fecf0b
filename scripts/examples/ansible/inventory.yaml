# The first host creates the cluster, so never put a new or emptied host first.
zraft:
  hosts:
    a: {listen: "tcp://10.0.0.1:7100"}
    b: {listen: "tcp://10.0.0.2:7100"}
    c: {listen: "tcp://10.0.0.3:7100"}
  vars:
    app: /srv/app
    job: python3 job.py
