#!/usr/bin/env bash
# Test the README's first two commands in bare Debian 12 and 13 systems, as root and as an ordinary user. The checkout's last
# commit is tested. The script needs root, debootstrap, micromamba and about 20 GB of disk. Neither release has the
# project's Python, so it comes from conda-forge, like the compiler with which the ordinary user builds FFCV.
#   tools/try_fresh.sh [RELEASE:USER ...]     default: bookworm:root bookworm:someone trixie:root trixie:someone
#   FRESH_ROOTS=FOLDER keeps the bare systems and logs in FOLDER; FRESH_COMMANDS="..." runs other commands there.
set -euo pipefail
cd "$(dirname "$0")/.."
checkout=$PWD

[ "$(id -u)" = 0 ] || { echo "try-fresh: needs root to create the test systems" >&2; exit 2; }
command -v debootstrap >/dev/null || { echo "try-fresh: needs debootstrap (Debian: debootstrap)" >&2; exit 2; }
micromamba=$(command -v micromamba) || { echo "try-fresh: needs micromamba" >&2; exit 2; }
roots=${FRESH_ROOTS:-$(mktemp -d)}
mkdir -p "$roots"
import_ffcv=".venv/bin/python -c 'import harness.data.loading.ffcv_reader'"
make_table="time make table5b && test ! -e .venv/ffcv && cp -r tables/built ../built"
make_test="time make test && diff -r ../built tables/built" # the tests must leave the table unchanged
commands=${FRESH_COMMANDS:-"$make_table && $make_test && $import_ffcv"}
# Only the packages that the README asks for.
readme_packages=git,make,ca-certificates

# Create a bare system, unless an earlier test has left one.
bare_system() {
  [ -e "$roots/$1.base/ready" ] && return
  rm -rf "$roots/$1.base"
  debootstrap --variant=minbase --include="$readme_packages" "$1" "$roots/$1.base" >"$roots/$1.debootstrap.log"
  # Copy the DNS settings, and the certificates that this machine trusts.
  cp /etc/resolv.conf "$roots/$1.base/etc/resolv.conf"
  cp -L /etc/ssl/certs/ca-certificates.crt "$roots/$1.base/etc/ssl/certs/ca-certificates.crt"
  install "$micromamba" "$roots/$1.base/usr/local/bin"
  bash tools/add_python.sh "$roots/$1.base"
  touch "$roots/$1.base/ready"
}

# Run the commands in separate namespaces, so that mounts and leftover processes end with them.
try_in() {
  local release=$1 user=$2 system=$roots/$1-$2
  rm -rf "$system"
  mkdir -p "$system"/{changes,work,root}
  # shellcheck disable=SC2016  # the inner shell expands these
  unshare --mount --pid --fork bash -euc '
    system=$1 base=$2 checkout=$3 user=$4 commands=$5
    mount -t overlay overlay -o "lowerdir=$base,upperdir=$system/changes,workdir=$system/work" "$system/root"
    mount -t proc proc "$system/root/proc"
    mount --rbind /sys "$system/root/sys"
    mount --rbind /dev "$system/root/dev"
    mount -t tmpfs tmpfs "$system/root/dev/shm"
    [ "$user" = root ] || chroot "$system/root" useradd --create-home "$user"
    home=$(chroot "$system/root" sh -c "echo ~$user")
    git -c safe.directory="$checkout" clone --quiet "$checkout" "$system/root$home/harness"
    chroot "$system/root" chown -R "$user" "$home/harness"
    exec env -i PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin HOME="$home" USER="$user" LANG=C.UTF-8 \
      SSL_CERT_FILE=/etc/ssl/certs/ca-certificates.crt PIP_CERT=/etc/ssl/certs/ca-certificates.crt \
      chroot --userspec="$user" "$system/root" bash -c "cd $home/harness && $commands"
  ' try "$system" "$roots/$release.base" "$checkout" "$user" "$commands"
}

failed=0
for one in "${@:-bookworm:root bookworm:someone trixie:root trixie:someone}"; do
  for each in $one; do
    release=${each%%:*} user=${each##*:} log=$roots/${each/:/-}.log
    bare_system "$release"
    started=$SECONDS
    if try_in "$release" "$user" >"$log" 2>&1; then
      echo "try-fresh: $release as $user: passed in $((SECONDS - started)) s ($log)"
      rm -rf "${roots:?}/$release-$user"
    else
      echo "try-fresh: $release as $user: FAILED after $((SECONDS - started)) s; the end of $log:"
      tail -n 20 "$log"
      failed=1
    fi
  done
done
exit "$failed"
