cluster: zraft cluster up --config config/cluster.yaml --quiet
monitor: zraft monitor --brief --config config/cluster.yaml
