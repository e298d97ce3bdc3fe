# Ray on EC2: run `ray up` with a copy of this file in a checkout. Fill in the region, the image (Ubuntu 24.04 with NVIDIA's
# driver), the file system (EFS or FSx, whose port 2049 the security group below must reach) and the addresses for SSH.
cluster_name: byol
provider:
  type: aws
  region: us-west-2
  cache_stopped_nodes: false  # terminate machines instead of stopping them, so that they cost nothing
  security_group:
    GroupName: byol
    IpPermissions:
      - {IpProtocol: tcp, FromPort: 22, ToPort: 22, IpRanges: [{CidrIp: 203.0.113.0/24}]}
auth:
  ssh_user: ubuntu
max_workers: 8
idle_timeout_minutes: 15  # machines beyond min_workers are terminated after this time without work

head_node_type: head
available_node_types:
  head:  # on-demand instance; manages the cluster and executes the driver, but trains nothing
    resources: {CPU: 0, GPU: 0}
    node_config:
      InstanceType: m7i.2xlarge
      ImageId: ami-0123456789abcdef0
      BlockDeviceMappings: [{DeviceName: /dev/sda1, Ebs: {VolumeSize: 100, VolumeType: gp3}}]
  gpu:  # spot instances: lost ones are replaced, and their runs continue from the last checkpoints
    min_workers: 8  # a sweep only uses machines that are running, and requests no others
    max_workers: 8
    resources: {}  # Ray knows the resources of the instance type
    node_config:
      InstanceType: g6.12xlarge
      ImageId: ami-0123456789abcdef0
      BlockDeviceMappings: [{DeviceName: /dev/sda1, Ebs: {VolumeSize: 500, VolumeType: gp3}}]
      InstanceMarketOptions: {MarketType: spot}

# Copied to every machine: the checkout, and Ray's token, which `ray get-auth-token --generate` creates.
file_mounts:
  /home/ubuntu/byol-tables: .
  /home/ubuntu/.ray/auth_token: ~/.ray/auth_token
rsync_exclude: [.git, .venv, .harness, tables/built]

initialization_commands:
  - sudo apt-get update -qq
  - sudo apt-get install -y -qq nfs-common curl make g++ python3-venv python3-dev
setup_commands:
  - sudo mkdir -p /shared
  - >-
    mountpoint -q /shared || sudo mount -t nfs4 -o nfsvers=4.1,hard,timeo=600
    fs-0123456789abcdef0.efs.us-west-2.amazonaws.com:/ /shared
  - sudo install -d -o ubuntu /shared/byol /shared/datasets
  - mkdir -p /tmp/byol  # the folder for copies of datasets, `scratch` in cluster/sites/aws.yaml
  - make -C ~/byol-tables setup
head_setup_commands:
  # Ray needs boto3 to start machines on EC2.
  - ~/byol-tables/.venv/bin/uv pip install --quiet --python ~/byol-tables/.venv/bin/python 'boto3>=1.34'

head_start_ray_commands:
  # Ray lets every user write to its folder, so that folder is put into one that only this user can enter.
  - mkdir -p -m 700 /tmp/byol-ray && test ! -L /tmp/byol-ray && test -O /tmp/byol-ray && chmod 700 /tmp/byol-ray
  - >-
    ulimit -Sn "$(ulimit -Hn)"; PYTHONSAFEPATH=1 RAY_AUTH_MODE=token RAY_USAGE_STATS_ENABLED=0
    ~/byol-tables/.venv/bin/ray start --head --port=6379 --num-cpus=0 --num-gpus=0 --temp-dir=/tmp/byol-ray/ray
    --object-store-memory=200000000 --dashboard-host=127.0.0.1 --autoscaling-config=~/ray_bootstrap_config.yaml
worker_start_ray_commands:
  - mkdir -p -m 700 /tmp/byol-ray && test ! -L /tmp/byol-ray && test -O /tmp/byol-ray && chmod 700 /tmp/byol-ray
  - >-
    ulimit -Sn "$(ulimit -Hn)"; PYTHONSAFEPATH=1 RAY_AUTH_MODE=token RAY_USAGE_STATS_ENABLED=0
    ~/byol-tables/.venv/bin/ray start --address=$RAY_HEAD_IP:6379 --object-store-memory=200000000
    --temp-dir=/tmp/byol-ray/ray
