# Seals the members' keys with AWS KMS, OpenBao or Vault. Give it as a second --file, after compose.yaml.
x-sealed: &sealed
  environment:
    ENTANGLE_KMS_SERVICE: ${ENTANGLE_KMS_SERVICE:?set it to aws or transit}
    ENTANGLE_KMS_URL: ${ENTANGLE_KMS_URL:-}
    ENTANGLE_KMS_CREDENTIALS: /run/secrets/kms
    ENTANGLE_SEAL_KEY: ${ENTANGLE_SEAL_KEY:?set it to the name of a key in the service}
    ENTANGLE_SEAL_RECOVERY: ${ENTANGLE_SEAL_RECOVERY:?set it to the output of entangle seal recovery-key}
  secrets: [kms]

services:
  node-1: *sealed
  node-2: *sealed
  node-3: *sealed
  tokens: *sealed

secrets:
  kms:
    file: ${ENTANGLE_KMS_CREDENTIALS:?set it to the absolute path of a file that user 65532 can read}
