#!/usr/bin/env bash
# Execute any command on a Ray cluster of this job's nodes. `--submit` calls this script, and so can you:
#   sbatch --nodes=2 --gpus-per-node=8 --cpus-per-gpu=12 cluster/slurm/job.sbatch make table5b PROFILE=imagenet
# It asks for no resources itself, because SLURM refuses two ways to ask for the same, such as --mem and --mem-per-gpu.
#SBATCH --job-name=byol
#SBATCH --signal=B:TERM@120
#SBATCH --requeue
#SBATCH --no-kill
#SBATCH --open-mode=append
set -euo pipefail

say() { printf 'slurm: %s\n' "$*"; }
fail() { say "$*" && exit 2; }
is_alive() { kill -0 "$1" 2>/dev/null; }
answers() { (: <>"/dev/tcp/$1/$2") 2>/dev/null; }

# Print the address at which other nodes reach this one, and a free port. Jobs that share a node begin at different ports.
find_address() {
  local name address port=$((20000 + SLURM_JOB_ID % 10000))
  name=$(sinfo --noheader --nodes="$SLURMD_NODENAME" --format=%o | sed -n 1p)
  address=$(getent ahostsv4 "$name" | awk 'NR == 1 {print $1}')
  case $address in
    '' | 127.0.1.*) address=$(hostname -I | awk '{print $1}') ;; # Debian gives a host's own name such an address
  esac
  [ -n "$address" ] || return 1
  while answers "$address" "$port"; do port=$((port + 1)); done
  echo "$address:$port"
}

# Run Ray on one node until SIGUSR1 or SIGTERM, which ends this Ray and no other. Arguments: the head's name, and the launcher.
# shellcheck disable=SC2317,SC2329  # srun calls it
run_ray() {
  local head=$1 host=${RAY_ADDRESS%:*} port=${RAY_ADDRESS##*:} stopping='' role=(--address="$RAY_ADDRESS")
  trap 'stopping=yes' TERM USR1
  folder=$(mktemp -d "/tmp/ray-$SLURM_JOB_ID-XXXX") # private, and short enough for the paths of sockets
  trap 'rm -rf "$folder"' EXIT
  if [ "$SLURMD_NODENAME" = "$head" ]; then
    role=(--head --port="$port" --node-ip-address="$host" --include-dashboard=false)
  else
    until [ -n "$stopping" ] || answers "$host" "$port"; do sleep 1; done # Ray would give up before a busy head answers
  fi
  [ -z "$stopping" ] || return 0
  # No large objects pass through Ray, whose default is to reserve a third of the memory. Port 0 means any free port.
  "${@:2}" ray start "${role[@]}" --block --temp-dir="$folder/ray" --node-name="$SLURMD_NODENAME" \
    --num-cpus="$SLURM_CPUS_ON_NODE" --num-gpus="${SLURM_GPUS_ON_NODE:-0}" --object-store-memory=200000000 \
    --dashboard-agent-listen-port=0 --min-worker-port=0 --max-worker-port=0 >"$folder/log" 2>&1 &
  [ -n "$stopping" ] || wait $!
  if [ -n "$stopping" ]; then
    kill -TERM $! 2>/dev/null
    for _ in {1..20}; do is_alive $! && sleep 0.5; done
    disown $! 2>/dev/null && kill -KILL $! 2>/dev/null # without its head, Ray outlasts the 30 s that SLURM allows
    return 0
  fi
  say "Ray has ended on $SLURMD_NODENAME; its last lines:"
  tail -n 20 "$folder/log"
}

# Print the GPUs that a job with --gpus=[TYPE:]N has got on a node, in the same form. Unless a step asks for exactly
# these, SLURM 22.05 refuses it, or gives it fewer.
gpus_on() {
  scontrol --details show job "$SLURM_JOB_ID" | sed -nE 's/^ *Nodes=([^ ]+) .*GRES=.*gpu[^(]*:([0-9]+)\(.*/\1 \2/p' |
    while read -r nodes count; do
      if grep -qxF "$1" <(scontrol show hostnames "$nodes"); then echo "${SLURM_GPUS%"${SLURM_GPUS##*:}"}$count"; fi
    done
}

# Execute a command, and send it SIGTERM if the job must stop or Ray has ended; only it can tell runs to save their progress.
supervise() {
  "${launcher[@]}" "$@" &
  while is_alive $! && is_alive "$head_step" && [ ! -e "$HARNESS_REQUEUE_FILE" ]; do sleep 0.5; done
  kill -TERM $! 2>/dev/null
  while is_alive $! && is_alive "$head_step"; do sleep 0.5; done
  { # without Ray, nothing is left to save; bash would report this kill as if it were a fault
    kill -KILL $!
    wait $!
  } 2>/dev/null
}

read -ra launcher <<<"env ${HARNESS_LAUNCHER:-}"
# The image names folders inside itself, which would take precedence over the job's variables and its site file.
launcher+=(/usr/bin/env HARNESS_ROOT="${HARNESS_ROOT:-}" HARNESS_HOME="${HARNESS_HOME:-}" HARNESS_DATA="${HARNESS_DATA:-}")
command -v harness >/dev/null || PATH=$PWD/.venv/bin:$PATH
[ $# -gt 0 ] || fail "name a command after the script, such as: make table5b PROFILE=imagenet"
if [ -z "${HARNESS_LAUNCHER:-}" ]; then
  command -v harness >/dev/null || fail "$PWD has no .venv; submit from the checkout, or activate the harness's environment"
  command -v "$1" >/dev/null || fail "$1 is no program; give the whole command, such as: make table5b PROFILE=imagenet"
fi
say "job $SLURM_JOB_ID on $SLURM_JOB_NODELIST${SLURM_RESTART_COUNT:+, restart $SLURM_RESTART_COUNT}"
ulimit -Sn "$(ulimit -Hn)" # Ray needs a connection for each process; srun passes the limit on
RAY_ADDRESS=$(find_address) || fail "$SLURMD_NODENAME has no IPv4 address"
# Without a token, anyone who can reach Ray could execute code as this user. No file holds it, so none can be left behind.
RAY_AUTH_TOKEN=$(od -An -N32 -tx1 /dev/urandom | tr -d ' \n')
folder=$(mktemp -d "/tmp/job-$SLURM_JOB_ID-XXXX")
export RAY_ADDRESS RAY_AUTH_TOKEN RAY_AUTH_MODE=token RAY_USAGE_STATS_ENABLED=0 HARNESS_REQUEUE_FILE=$folder/requeue
export RAY_prestart_worker_first_driver=0 # Ray would start an idle Python for each core of the first node
export PYTHONSAFEPATH=1 # no Python of this job, Ray's daemons included, imports modules from the working folder
trap 'rm -rf "$folder"' EXIT
trap ': >"$HARNESS_REQUEUE_FILE"' TERM
set +e # at a preemption or `scancel`, SIGTERM also ends whichever small program this script is waiting for

for node in $(scontrol show hostnames "$SLURM_JOB_NODELIST"); do
  srun --nodelist="$node" --nodes=1 --ntasks=1 --ntasks-per-node=1 --whole --overlap --cpu-bind=none --export=ALL --quiet \
    ${SLURM_GPUS:+--gpus="$(gpus_on "$node")"} \
    bash -c "$(declare -f say is_alive answers run_ray); run_ray \"\$@\"" node "$SLURMD_NODENAME" "${launcher[@]}" &
  [ "$node" != "$SLURMD_NODENAME" ] || head_step=$!
done
supervise python3 -m harness.launch.slurm "$SLURM_NNODES" && supervise "$@"
code=$?
is_alive "$head_step" || [ "$code" = 0 ] || [ -e "$HARNESS_REQUEUE_FILE" ] || code=1

# SLURM would log SIGTERM as an error. srun may wait for ever for the task of a lost node, so the wait is limited.
for _ in {1..15}; do
  [ -n "$(jobs -pr)" ] || break
  scancel --signal=USR1 "$SLURM_JOB_ID" 2>/dev/null &
  sleep 1
done

[ "$code" != 0 ] || exit 0
if [ ! -e "$HARNESS_REQUEUE_FILE" ]; then
  say "ended with $code"
elif [ "$(squeue --noheader --jobs="$SLURM_JOB_ID" --format=%T)" != RUNNING ]; then # SLURM shows both as COMPLETING
  say "cancelled or preempted; the same command continues from the last checkpoints"
  code=143 # that of SIGTERM, even if the command had to be killed after Ray
elif [ "${SLURM_RESTART_COUNT:-0}" -ge 5 ] && [ "$SECONDS" -lt 600 ]; then
  say "not requeued again after only $SECONDS s; submit it with a longer --time, or --exclude the node that fails"
else
  say "back into the queue"
  rm -rf "$folder"
  trap '' TERM # requeueing ends this job with SIGTERM
  scontrol requeue "$SLURM_JOB_ID" || say "not requeued; submit the same command again, and it continues"
fi
exit "$code"
