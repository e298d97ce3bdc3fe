# A tracking server for a group: MLflow with accounts, and PostgreSQL (docs/cluster.md). Start it in the checkout:
#   docker compose --env-file mlflow.env -f cluster/docker/compose.yaml up --build --detach
# mlflow.env or the environment must set POSTGRES_PASSWORD, MLFLOW_ADMIN_PASSWORD and MLFLOW_SECRET_KEY.
name: byol-tracking

services:
  postgresql:
    image: postgres:17-bookworm
    restart: unless-stopped
    environment:
      POSTGRES_DB: mlflow
      POSTGRES_USER: mlflow
      POSTGRES_PASSWORD: ${POSTGRES_PASSWORD:?set it to a long random word}
    configs:
      - source: accounts_database
        target: /docker-entrypoint-initdb.d/accounts.sql
    volumes:
      - database:/var/lib/postgresql/data
    networks: [database] # no published port, so only MLflow can reach it
    healthcheck:
      # Check by TCP: while the server creates the databases, it listens only on its Unix socket.
      test: [CMD, pg_isready, --host, 127.0.0.1, --username, mlflow]
      interval: 5s
      timeout: 5s
      retries: 24
    stop_grace_period: 60s

  mlflow:
    image: registry.example/byol-mlflow:0.3.0
    build:
      context: ../..
      dockerfile: cluster/docker/Dockerfile
      target: mlflow
    restart: unless-stopped
    depends_on:
      postgresql: {condition: service_healthy}
    command:
      - server
      - --backend-store-uri=postgresql+psycopg2:///mlflow
      - --artifacts-destination=/artifacts
      - --app-name=basic-auth
      - --host=0.0.0.0
      - --port=5000
      - --workers=2
    environment:
      PGHOST: postgresql
      PGUSER: mlflow
      PGPASSWORD: ${POSTGRES_PASSWORD:?set it to a long random word}
      MLFLOW_AUTH_ADMIN_PASSWORD: ${MLFLOW_ADMIN_PASSWORD:?set it to the password of the account admin, 12 characters or more}
      MLFLOW_FLASK_SERVER_SECRET_KEY: ${MLFLOW_SECRET_KEY:?set it to another long random word}
      # Requests to other host names are refused, which prevents DNS rebinding attacks.
      MLFLOW_SERVER_ALLOWED_HOSTS: ${MLFLOW_ALLOWED_HOSTS:-localhost:*,127.0.0.1:*}
    ports:
      - ${MLFLOW_BIND:-127.0.0.1}:${MLFLOW_PORT:-5000}:5000
    volumes:
      - artifacts:/artifacts
    networks: [database, default]
    read_only: true
    tmpfs: [/tmp]
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]

configs:
  accounts_database:
    content: CREATE DATABASE mlflow_accounts;

volumes:
  database: {}
  artifacts: {}

networks:
  database:
    internal: true
