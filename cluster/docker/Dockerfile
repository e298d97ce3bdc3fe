# Image for CPUs and GPUs. The base image needs no CUDA: torch ships the libraries, and the node provides the driver.
#   docker build -f cluster/docker/Dockerfile --build-arg HARNESS_COMMIT=$(git rev-parse HEAD) --tag registry.example/byol-harness .
# To use other package indexes, pass their settings as build secrets
# (`--secret id=pip,src=pip.conf --secret id=uv,src=uv.toml`), which are not stored in any layer.
ARG BASE=python:3.14-slim-bookworm

FROM ${BASE} AS base
ENV PYTHONUNBUFFERED=1
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install --yes --no-install-recommends tini \
 && rm -rf /var/lib/apt/lists/* \
 && groupadd --gid 10001 harness \
 && useradd --uid 10001 --gid 10001 --create-home harness

# ---- the Python packages; FFCV is compiled with two modules of OpenCV and libjpeg-turbo
FROM base AS build
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install --yes --no-install-recommends \
      g++ libopencv-imgproc-dev libturbojpeg0-dev pkg-config \
 && rm -rf /var/lib/apt/lists/*
COPY tools/uv.txt /tmp/uv.txt
RUN --mount=type=secret,id=pip,target=/etc/pip.conf \
    python3 -m venv /opt/uv \
 && /opt/uv/bin/python -m pip install --no-cache-dir --require-hashes --requirement /tmp/uv.txt
ENV PATH=/opt/uv/bin:${PATH} UV_LINK_MODE=copy UV_PYTHON_DOWNLOADS=never
WORKDIR /opt/harness
COPY .python-version requirements.lock pyproject.toml README.md LICENSE ./
# ray.txt adds what Ray's dashboard needs to accept jobs and to answer KubeRay's probes.
COPY cluster/docker/ray.txt cluster/docker/ray.txt
COPY tools/opencv /opt/opencv
ENV PKG_CONFIG_PATH=/opt/opencv
# The lock file gives versions and hashes; the extras of pyproject.toml select the packages, without those for development.
# Unlike `make setup`, this never chooses the CPU build. The locked torch needs NVIDIA driver 580 or later.
RUN --mount=type=secret,id=uv,target=/etc/uv/uv.toml \
    --mount=type=cache,target=/root/.cache/uv \
    python3 -m venv --without-pip .venv \
 && uv pip install --python .venv/bin/python --require-hashes --constraint requirements.lock --build-constraints requirements.lock \
      --requirement pyproject.toml --extra ffcv --extra transformers \
 && uv pip install --python .venv/bin/python --require-hashes --no-deps --requirement cluster/docker/ray.txt \
 && .venv/bin/python -m compileall -q -j 0 .venv/lib
COPY harness harness
RUN uv pip install --python .venv/bin/python --no-deps --no-build-isolation --editable . \
 && .venv/bin/python -m compileall -q harness
COPY Makefile ./
COPY tools/setup.sh tools/ffcv.sh tools/
COPY cluster/docker/stop_jobs.py cluster/docker/stop_jobs.py
COPY examples examples
COPY experiments experiments
COPY tables tables
# Runs write only to the volumes /harness and /data, and to tables/built; root owns the code.
# `make` does not run the setup if .venv/ready and .venv/ffcv exist.
RUN mkdir --parents tables/built /harness /data \
 && chown harness:harness tables/built /harness /data \
 && touch .venv/ready .venv/ffcv

# ---- the final image. Triton needs a C compiler, NCCL needs ibverbs for RDMA, and KubeRay's probes need wget.
FROM base
# hadolint ignore=DL3008
RUN apt-get update \
 && apt-get install --yes --no-install-recommends \
      gcc ibverbs-providers libc6-dev libibverbs1 libopencv-core406 libopencv-imgproc406 libturbojpeg0 \
      make wget \
 && rm -rf /var/lib/apt/lists/*
COPY --from=build /opt/harness /opt/harness
COPY --from=build --chown=harness:harness /harness /harness
COPY --from=build --chown=harness:harness /data /data
# The git commit to store in each run's record; the image has no .git folder.
ARG HARNESS_COMMIT=unknown
# GKE mounts the NVIDIA driver at /usr/local/nvidia, and expects the image to add it to the search paths.
# torch needs a user name, which a uid from `docker run --user` does not have.
ENV PATH=/opt/harness/.venv/bin:${PATH}:/usr/local/nvidia/bin \
    LD_LIBRARY_PATH=/usr/local/nvidia/lib64 \
    PYTHONSAFEPATH=1 \
    USER=harness \
    NVIDIA_VISIBLE_DEVICES=all \
    NVIDIA_DRIVER_CAPABILITIES=compute,utility \
    HARNESS_ROOT=/opt/harness \
    HARNESS_HOME=/harness \
    HARNESS_DATA=/data \
    HARNESS_COMMIT=${HARNESS_COMMIT}
# Debian's /etc/profile resets PATH in a login shell, which KubeRay before 1.4 uses to start Ray.
RUN echo "export PATH=${PATH}" >/etc/profile.d/harness.sh
WORKDIR /opt/harness
USER 10001:10001
# Fail the build if a library or CUDA is missing, or if a login shell does not find Ray.
RUN python -c 'import ffcv, mlflow, ray.dashboard.optional_deps, ray.train, ray.tune, torchvision, transformers' \
 && python -c 'import torch; assert torch.version.cuda' \
 && bash -lc 'ray --version'
ENTRYPOINT ["tini", "--"]
CMD ["harness", "--help"]
