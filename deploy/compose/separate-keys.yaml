# Keeps the keys of a new cluster out of its data volumes. Give it as a second --file, after compose.yaml.
# KEYS_ROOT is an absolute path with the directories node-1 to node-3, which user 65532 owns.
services:
  node-1:
    volumes: ["${KEYS_ROOT:?}/node-1:/var/lib/entangle/keys"]
  node-2:
    volumes: ["${KEYS_ROOT:?}/node-2:/var/lib/entangle/keys"]
  node-3:
    volumes: ["${KEYS_ROOT:?}/node-3:/var/lib/entangle/keys"]
  tokens:
    volumes: ["${KEYS_ROOT:?}/node-1:/node-1/keys:ro"]
