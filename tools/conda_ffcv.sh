#!/usr/bin/env bash
# Compile FFCV into .venv without root, with a compiler and libraries from conda-forge; tools/ffcv.sh runs this script.
# Only the libraries that FFCV loads are kept, in .venv/lib, where it finds them without an activated environment.
#   tools/conda_ffcv.sh PROGRAM     PROGRAM is conda, mamba or micromamba
set -euo pipefail
cd "$(dirname "$0")/.."
conda=$1

# Not in /tmp: the compiler writes this path into FFCV, and another user could later put libraries there.
build=$PWD/.venv/conda
rm -rf "$build"
trap 'rm -rf "$build"' EXIT
export CONDA_PKGS_DIRS=$build/packages
create() { "$conda" create --yes --quiet --override-channels --channel conda-forge --prefix "$build/$1" "${@:2}"; }

# Torch loads the system's libstdc++ first, so OpenCV and the compiler must be old enough to work with that one.
# The harness passes no image to this OpenCV. Its other dependencies are for windows and videos.
python=$(.venv/bin/python -c 'import sysconfig; print(sysconfig.get_python_version())')
create opencv --no-deps libopencv=4.4 'libblas=*=*netlib' libcblas liblapack libgfortran5 libgcc libgomp libzlib
create tools gxx=12 "sysroot_linux-$(uname -m | sed s/x86_//)=2.28" pkg-config libjpeg-turbo=3 "python=$python" # torch needs glibc 2.28 too

PATH=$build/tools/bin:$PATH CC=gcc CXX=g++ LDSHARED='g++ -shared' LDCXXSHARED='g++ -shared' CFLAGS=-O2 CXXFLAGS=-O2 \
  PKG_CONFIG_PATH=$build/tools/lib/pkgconfig:$build/opencv/lib/pkgconfig CPATH=$build/tools/include/python$python \
  LDFLAGS="-Wl,--as-needed,-rpath,\$ORIGIN/../../.." \
  .venv/bin/uv pip install --python .venv/bin/python --require-hashes --constraint requirements.lock --no-cache --no-deps --reinstall \
  "$(grep -o '^ffcv==[^ ]*' requirements.lock)"

LD_LIBRARY_PATH=$build/opencv/lib:$build/tools/lib ldd .venv/lib/python*/site-packages/ffcv/_libffcv*.so |
  awk -v build="$build" 'index($3, build) == 1 && $1 !~ /^lib(stdc|gcc_s)/ { print $3 }' |
  xargs cp --dereference --update --target-directory .venv/lib
