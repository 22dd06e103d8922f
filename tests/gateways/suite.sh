#!/usr/bin/env bash
# Runs the S3 and access tests of the crate frontend with a gateway in front of every node.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

skipped=(
    # These test a member's own port.
    ports::
    # A gateway sends `100 Continue` for a small signed upload before the member has seen its head.
    refusals::expect_100_continue
    leading_slash::an_upload_that_began_before_the_setting
    kms::a_write_in_flight_does_not_get_a_key_that_its_bucket_has_lost
    # These expect responses from a member that is not ready, to which a gateway sends nothing.
    no_quorum::
    group::a_node_that_is_cut_off
    identities::an_acknowledged_revocation_holds
    tolerance::minio_health_probes
)
ENTANGLE_TEST_GATEWAY=1 cargo test --workspace --test s3 -- "${skipped[@]/#/--skip=}"
