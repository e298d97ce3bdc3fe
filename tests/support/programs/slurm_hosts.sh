#!/usr/bin/env bash
# Make a real SLURM cluster out of one Linux machine. Its hosts are namespaces on one Debian system in FOLDER, and can
# reach only each other. /home is common to them; /shared is MooseFS, which each host sees through a cache of 30 s.
#   slurm_hosts.sh FOLDER build | online USER COMMAND | up | on HOST USER COMMAND | crash HOST | boot HOST | down
# `build` installs Debian 13 with SLURM 24.11, or with CLUSTER_DEBIAN=bookworm, Debian 12 with SLURM 22.05.
set -euo pipefail
folder=$1 root=$1/root hosts=(login n1 n2 n3)
network=byol-$(cksum <<<"$folder" | cut -d' ' -f1)
bare=(env -i PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin LANG=C.UTF-8)
certificates=/etc/ssl/certs/ca-certificates.crt

build() {
  if [ ! -e "$folder/built" ]; then
    rm -rf "$root"
    unshare --mount debootstrap --variant=minbase --include=ca-certificates "${CLUSTER_DEBIAN:-trixie}" "$root"
    cp -L $certificates "$root$certificates"
    touch "$root/etc/hosts"
    echo force-unsafe-io >"$root/etc/dpkg/dpkg.cfg.d/fast"
    install /dev/stdin "$root/usr/sbin/policy-rc.d" <<<$'#!/bin/sh\nexit 101' # packages start no daemons
    online root 'DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends slurmctld slurmd slurm-client \
      munge moosefs-{master,chunkserver,client} git make procps iproute2 tini &&
      useradd --create-home --shell /bin/bash researcher && mkdir /shared'
    bash "$(dirname "$0")/../../../tools/add_python.sh" "$root"
    touch "$folder/built"
  fi
  echo 127.0.0.1 localhost >"$root/etc/hosts"
  for number in "${!hosts[@]}"; do echo "10.77.0.1$number ${hosts[number]}" >>"$root/etc/hosts"; done
  echo 'Name=gpu File=/run/gpu[0-1]' >"$root/etc/slurm/gres.conf" # only the mock CUDA runtime can use them
  local cgroups=disabled # slurmd would look for systemd; SLURM 22.05 lacks this value, and leaves v1 unused
  if grep -q bookworm "$root/etc/os-release"; then cgroups=cgroup/v1; fi
  echo "CgroupPlugin=$cgroups" >"$root/etc/slurm/cgroup.conf"
  install /dev/stdin "$root/etc/slurm/prolog" <<<$'#!/bin/sh\necho export SLURM_TMPDIR=/tmp' # as many sites do
  cat >"$root/etc/slurm/slurm.conf" <<'CONF'
ClusterName=test
SlurmctldHost=login
SlurmUser=root
StateSaveLocation=/run/slurmctld
SlurmdSpoolDir=/run/slurmd
SlurmctldLogFile=/var/log/slurm/controller.log
SlurmdLogFile=/var/log/slurm/%n.log
SlurmdParameters=config_overrides
ProctrackType=proctrack/linuxproc
TaskPlugin=task/none
TaskProlog=/etc/slurm/prolog
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_Core_Memory
DefMemPerCPU=1000
GresTypes=gpu
# the tests ask for the state of finished jobs; SLURM 22.05 takes 0 for two seconds, and not for ever
MinJobAge=86400
MessageTimeout=30
SlurmdTimeout=60
ReturnToService=2
SchedulerParameters=sched_interval=5
# a requeued job waits this long
AuthInfo=cred_expire=30
NodeName=n[1-3] CPUs=2 RealMemory=300000 Gres=gpu:2
PartitionName=main Nodes=ALL Default=YES MaxTime=48:00:00
PartitionName=urgent Nodes=ALL PriorityTier=2
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
CONF
}

# Execute a command with this machine's network, to install something.
online() {
  # shellcheck disable=SC2016  # the inner shell expands these
  "${bare[@]}" SSL_CERT_FILE=$certificates PIP_CERT=$certificates unshare --mount --pid --fork --kill-child bash -ec '
    mount -t proc proc "$0/proc"
    mount --rbind /dev "$0/dev"
    mount --bind -r /etc/hosts "$0/etc/hosts"
    exec chroot "$0" runuser -u "$1" -- bash -ec "$2"' "$root" "$@"
}

up() {
  rm -rf "$root/srv/moosefs"
  ip netns add "$network"
  ip -n "$network" link add switch up type bridge
  for number in "${!hosts[@]}"; do
    local host=${hosts[number]}
    ip netns add "$network-$host"
    ip -n "$network" link add "$host" up master switch type veth peer name eth0 netns "$network-$host"
    ip -n "$network-$host" address add "10.77.0.1$number/24" dev eth0
    ip -n "$network-$host" link set eth0 up
    ip -n "$network-$host" link set lo up
    boot "$host"
  done
  on login root 'chmod 1777 /shared && mfsmount /mnt -H login -o mfsattrcacheto=0,mfsdirentrycacheto=0 >/dev/null' # for tests to look
}

# The first process of the host $2, whose system is in $1.
initialize() {
  hostname "$2"
  mount --rbind "$1" "$1"
  cd "$1"
  mount -t proc proc proc
  mount -t sysfs sysfs sys
  mount --rbind /dev dev
  mount -t tmpfs tmpfs tmp
  mount -t tmpfs tmpfs dev/shm
  mount -t tmpfs -o mode=755 tmpfs run
  mount --bind /dev/null etc/resolv.conf
  pivot_root . mnt
  hash -r
  umount --lazy /mnt
  install -d -o munge /run/munge
  mkdir /run/slurmd /run/slurmctld
  runuser -u munge -- munged --force
  if [ "$2" = login ]; then
    mkdir -p /srv/moosefs/{master,server,disk}
    cd /srv/moosefs
    printf 'MFSM NEW' >master/metadata.mfs
    echo '* / rw,alldirs,maproot=0' >exports
    echo "$PWD/disk" >disks
    printf '%s\n' WORKING_USER=root "DATA_PATH=$PWD/master" "EXPORTS_FILENAME=$PWD/exports" >master.cfg
    printf '%s\n' WORKING_USER=root "DATA_PATH=$PWD/server" "HDD_CONF_FILENAME=$PWD/disks" MASTER_HOST=login >server.cfg
    mfsmaster -c master.cfg start
    mfschunkserver -c server.cfg start
  fi
  mfsmount /shared -H login -o mfsattrcacheto=30,mfsentrycacheto=30,mfsdirentrycacheto=30,mfsnegentrycacheto=30
  for gpu in 0 1; do mknod "/run/gpu$gpu" c 1 3; done
  if [ "$2" = login ]; then slurmctld; else slurmd; fi
  echo booted
  exec tini sleep infinity
}

boot() {
  : >"$folder/$1.log"
  "${bare[@]}" setsid nsenter --net="/run/netns/$network-$1" unshare --mount --pid --uts --ipc --fork --kill-child \
    bash -ec "$(declare -f initialize); initialize \"\$@\"" boot "$root" "$1" >"$folder/$1.log" 2>&1 </dev/null &
  echo $! >"$folder/$1.pid"
  until grep -qx booted "$folder/$1.log"; do
    kill -0 $! 2>/dev/null || { cat "$folder/$1.log" >&2 && exit 1; }
    sleep 0.2
  done
}

on() {
  nsenter --target "$(pgrep -P "$(<"$folder/$1.pid")")" --mount --pid --uts --ipc --net \
    "${bare[@]}" runuser -u "$2" -- bash -ec "$3"
}

# Kill every process of a host at once, as a power cut would.
crash() {
  ip netns pids "$network-$1" | xargs --no-run-if-empty kill -KILL 2>/dev/null || true # some end with their first process
}

down() {
  for host in "${hosts[@]}"; do
    if [ -e "/run/netns/$network-$host" ]; then crash "$host" && ip netns delete "$network-$host"; fi
  done
  if [ -e "/run/netns/$network" ]; then ip netns delete "$network"; fi
}

"${@:2}"
