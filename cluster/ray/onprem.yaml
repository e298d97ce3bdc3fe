# Ray on your own machines: `ray up` with a copy of this file. Replace the host names that end in cluster.example, the user and
# the folders. Every machine mounts /shared at the same path. The checkout is in /shared, so that one `make setup`
# serves all machines. All machines need the same Python and the same system packages (docs/install.md).
cluster_name: byol
provider:
  type: local
  head_ip: head.cluster.example
  worker_ips: [gpu1.cluster.example, gpu2.cluster.example]  # all are started at once
auth:
  ssh_user: byol  # use a dedicated user: `ray down` stops all of this user's Ray processes on the head
  ssh_private_key: ~/.ssh/id_ed25519

setup_commands:
  # `ray down` runs `ray stop` on the head, so ray must be in PATH. The workers stop a minute after they lose the head.
  - grep -qs /shared/byol-tables ~/.bashrc || echo 'export PATH=/shared/byol-tables/.venv/bin:$PATH' >>~/.bashrc
head_setup_commands:
  - HARNESS_TORCH=cuda make -C /shared/byol-tables setup  # the workers need CUDA, even if the head has no GPU
  # Without a token, anyone who can reach Ray could execute code as this user.
  - test -s /shared/byol/ray-token || (umask 077; openssl rand -hex 32 | tr -d '\n' >/shared/byol/ray-token)

# Unlike Ray's default commands, the commands below do not begin with `ray stop`. If Ray is already running, use
# `ray up --no-restart`.
# The head manages the cluster and runs the driver; it has no resources for training.
head_start_ray_commands:
  # Ray makes its temporary folder world-writable, so put it inside a private folder.
  - mkdir -p -m 700 /tmp/byol-ray && test ! -L /tmp/byol-ray && test -O /tmp/byol-ray && chmod 700 /tmp/byol-ray
  # Version 2 of Ray's autoscaler counts the head as one of the workers, and would leave one machine unused.
  - >-
    ulimit -Sn "$(ulimit -Hn)"; PYTHONSAFEPATH=1 RAY_AUTH_MODE=token RAY_AUTH_TOKEN_PATH=/shared/byol/ray-token RAY_USAGE_STATS_ENABLED=0
    RAY_enable_autoscaler_v2=0
    /shared/byol-tables/.venv/bin/ray start --head --port=6379 --num-cpus=0 --num-gpus=0 --temp-dir=/tmp/byol-ray/ray
    --object-store-memory=200000000 --dashboard-host=127.0.0.1 --autoscaling-config=~/ray_bootstrap_config.yaml
worker_start_ray_commands:
  - mkdir -p -m 700 /tmp/byol-ray && test ! -L /tmp/byol-ray && test -O /tmp/byol-ray && chmod 700 /tmp/byol-ray
  - >-
    ulimit -Sn "$(ulimit -Hn)"; PYTHONSAFEPATH=1 RAY_AUTH_MODE=token RAY_AUTH_TOKEN_PATH=/shared/byol/ray-token RAY_USAGE_STATS_ENABLED=0
    /shared/byol-tables/.venv/bin/ray start --address=$RAY_HEAD_IP:6379 --object-store-memory=200000000
    --temp-dir=/tmp/byol-ray/ray
