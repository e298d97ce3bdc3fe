# shellcheck shell=bash disable=SC2034  # the scripts that source this file use its variables
# Functions for exclusive.sbatch and shared.sbatch, which source this file in the checkout.

say() { printf 'slurm: %s\n' "$*"; }
fail() { printf 'slurm: %s\n' "$*" >&2; exit 2; }

# Turn the arguments of the job into a `harness` command. A job accepts the same arguments as make: tables and figures,
# also as rehearse-table5b or doctor-table5b; accept; PROFILE=, SEEDS=, CELL=, SITE=, PRECISION=; and variables of the harness.
read_words() {
  local word profile=
  command=(harness run)
  for word in "$@"; do
    case $word in
      SEEDS=* | CELL=*) command+=("--$(tr '[:upper:]' '[:lower:]' <<<"${word%%=*}")" "${word#*=}") ;;
      SITE=*) export HARNESS_SITE="${word#*=}" ;;
      PRECISION=*) export HARNESS_PRECISION="${word#*=}" ;;
      PROFILE=*) profile=${word#*=} && export PROFILE=$profile ;;
      HARNESS_*=* | MLFLOW_*=*) export "${word?}" ;;
      *=*) fail "unknown variable ${word%%=*}; there are PROFILE, SEEDS, CELL, SITE, PRECISION, HARNESS_... and MLFLOW_..." ;;
      rehearse-* | doctor-*) command[1]=${word%%-*} command+=("${word#*-}") ;;
      accept) command[1]=accept ;;
      *) command+=("$word") ;;
    esac
  done
  # `harness accept` ignores the variable PROFILE
  if [ "${command[1]}" = accept ] && [ -n "$profile" ]; then command+=(--profile "$profile"); fi
  [ $# -gt 0 ] || fail "name what to make, as in: sbatch $SLURM_JOB_NAME table5b PROFILE=imagenet"
}

# Print the address at which other nodes reach this node, the first node of the job.
own_address() {
  local name address
  name=$(scontrol show hostnames "$SLURM_JOB_NODELIST" | sed -n 1p)
  name=$(sinfo --noheader --nodes="$name" --format=%o | sed -n 1p) # the name or address that SLURM uses for this node
  address=$(getent ahostsv4 "$name" | awk 'NR == 1 {print $1}')
  case $address in
    '' | 127.0.1.*) address=$(hostname -I | awk '{print $1}') ;; # Debian's address for its own name, which other nodes cannot reach
  esac
  [ -n "$address" ] || fail "the first node, $name, has no IPv4 address"
  echo "$address"
}

# Print a free port. Jobs may share a node, so each begins its search at a different port.
free_port() {
  local port=$((20000 + SLURM_JOB_ID % 10000))
  while (: <>"/dev/tcp/$1/$port") 2>/dev/null; do port=$((port + 1)); done
  echo "$port"
}

prepare_job() {
  [ -x .venv/bin/harness ] || fail "$PWD has no .venv; submit from the checkout, after \`make setup\` there"
  export PATH="$PWD/.venv/bin:$PATH"
  export PYTHONSAFEPATH=1 # no Python of this job, Ray's daemons included, imports modules from the working folder
  read_words "$@"
  local home address
  home=$(harness config site home) || exit 2
  HARNESS_SCRATCH=$(harness config site scratch) || exit 2
  export HARNESS_SCRATCH # each node creates this folder
  logs=$home/slurm/$SLURM_JOB_ID
  mkdir -p "$logs"
  say "job $SLURM_JOB_ID on $SLURM_JOB_NODELIST; logs in $logs"
  exec >>"$logs/job.log" 2>&1
  address=$(own_address) || exit 2
  RAY_ADDRESS=$address:$(free_port "$address")
  (umask 077 && python -c 'import secrets; print(secrets.token_hex(32), end="")' >"$logs/token")
  # Without a token, anyone who can reach Ray could execute code as this user.
  export RAY_ADDRESS RAY_AUTH_MODE=token RAY_AUTH_TOKEN_PATH="$logs/token" RAY_USAGE_STATS_ENABLED=0
  # No large objects pass through Ray, whose default is to reserve a third of the memory. Port 0 means any free port.
  ray_options=(--object-store-memory=200000000 --dashboard-agent-listen-port=0 --min-worker-port=0 --max-worker-port=0)
  rm -f "$logs/driver" "$logs/stop"
  # Only the driver can tell the runs to save their progress. The driver writes its process id to a file, so that
  # tell_driver can send it SIGTERM. If the job was asked to stop before the driver started, the driver exits at once.
  # shellcheck disable=SC2016  # the shell that becomes the driver expands these
  driver=(bash -c 'echo "$$" >"$0/driver"; [ ! -e "$0/stop" ] || exit 143; exec "$@"' "$logs" "${command[@]}")
  step='' stopping='' told=''
  trap tell_driver TERM
}

tell_driver() {
  stopping=yes told=yes
  say "an end is asked for; the runs save what they have"
  touch "$logs/stop"
  if [ -s "$logs/driver" ]; then
    kill -TERM "$(<"$logs/driver")" 2>/dev/null || true
  elif [ -n "$step" ]; then # the job is still waiting for nodes
    end_step
  fi
}

# Send SIGTERM to the processes of the job's only step. If srun itself received SIGTERM, it would kill the processes.
end_step() {
  scancel --signal=TERM "$SLURM_JOB_ID.0" 2>/dev/null || kill -TERM "$step" 2>/dev/null || true
}

# Wait for a child process and return its exit code. A signal to this script ends bash's `wait`, but not this function.
ended() {
  local code=0
  while :; do
    told='' code=0
    wait "$1" || code=$?
    [ -n "$told" ] || return "$code"
  done
}

# End the job. If it was asked to stop and has saved its runs, put it back into the queue, unless somebody cancelled it.
finish() {
  local code=$1
  rm -f "$logs/token" "$logs/driver" "$logs/stop"
  if [ -n "$stopping" ] && [ "$code" -gt 128 ] && [ "$(squeue --noheader --jobs="$SLURM_JOB_ID" --format=%T)" = RUNNING ]; then
    code=143 # always the exit code for SIGTERM, whichever signal ended the driver
    say "back into the queue"
    trap '' TERM # requeueing ends this job with SIGTERM
    scontrol requeue "$SLURM_JOB_ID" || say "not requeued; the same sbatch goes on from here"
  fi
  say "ended with $code"
  exit "$code"
}
