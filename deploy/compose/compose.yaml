# Three members on one machine, for development. S3 is at http://localhost:9001 to 9003, the console at :9601.
#   ENTANGLE_SECRET_KEY=... docker compose --file deploy/compose/compose.yaml up --detach
# Each volume holds plain keys beside the data, unless you add sealed.yaml or separate-keys.yaml.
name: entangle

x-image: &image
  image: ${ENTANGLE_IMAGE:-entangle}
  read_only: true
  cap_drop: [ALL]

x-member: &member
  <<: *image
  restart: unless-stopped
  # Requests get 20 s to finish.
  stop_grace_period: 30s
  healthcheck:
    test: [CMD, entangle, status]
    interval: 10s
    start_period: 60s

x-environment: &environment
  ENTANGLE_DATA: /var/lib/entangle/data
  ENTANGLE_KEYS: /var/lib/entangle/keys
  ENTANGLE_ADMIN: 0.0.0.0:9600
  ENTANGLE_MEMORY: 1GiB
  ENTANGLE_ACCESS_KEY: ${ENTANGLE_ACCESS_KEY:-admin}
  ENTANGLE_SECRET_KEY: ${ENTANGLE_SECRET_KEY:?set it to a secret of at least 8 characters}

services:
  node-1:
    <<: *member
    command: [serve, --name, node-1, --mesh-advertise, "node-1:9700", --bootstrap]
    environment: *environment
    ports: ["127.0.0.1:9001:9000", "127.0.0.1:9601:9600"]
    volumes: ["node-1:/var/lib/entangle"]

  # Writes a join token for each further member, once. It does not wait for node-1 to be healthy, because after a
  # restart node-1 needs the others for that.
  tokens:
    <<: *image
    entrypoint: [sh, -ec]
    command:
      - |
        for token in /var/lib/entangle/node-2 /var/lib/entangle/node-3; do
          until [ -s $$token ]; do
            entangle cluster token --member --data /node-1/data --keys /node-1/keys >$$token || sleep 1
          done
        done
    depends_on: [node-1]
    volumes: ["tokens:/var/lib/entangle", "node-1:/node-1:ro"]

  node-2:
    <<: *member
    command: [serve, --name, node-2, --mesh-advertise, "node-2:9700", --join, "@/tokens/node-2"]
    environment: *environment
    depends_on: { tokens: { condition: service_completed_successfully } }
    ports: ["127.0.0.1:9002:9000"]
    volumes: ["node-2:/var/lib/entangle", "tokens:/tokens:ro"]

  node-3:
    <<: *member
    command: [serve, --name, node-3, --mesh-advertise, "node-3:9700", --join, "@/tokens/node-3"]
    environment: *environment
    depends_on: { tokens: { condition: service_completed_successfully } }
    ports: ["127.0.0.1:9003:9000"]
    volumes: ["node-3:/var/lib/entangle", "tokens:/tokens:ro"]

volumes:
  node-1:
  node-2:
  node-3:
  tokens:
