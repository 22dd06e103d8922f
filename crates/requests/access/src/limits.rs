//! Limits of signatures, identities, policies and STS.

use std::time::Duration;

/// Longest validity of a presigned URL, in seconds: seven days (AWS).
pub const PRESIGNED_SECONDS_MAX: u64 = 604_800;
/// Difference between the clocks of client and server above which a request is refused, in seconds (AWS).
pub const CLOCK_SKEW_SECONDS_MAX: u32 = 900;
/// Bytes of the cache of parsed bucket rules (policies, CORS).
pub const RULES_CACHE_LEN_MAX: usize = 64 * 1024 * 1024;
/// Attempts at a write whose rules keep changing between authorization and execution.
pub const AUTHORIZATION_ATTEMPTS_MAX: usize = 4;
/// Bytes of the access keys, and of the roles, that are cached with their parsed rights.
pub const IDENTITY_CACHE_LEN_MAX: usize = 32 * 1024 * 1024;
/// Bytes of a session policy (AWS).
pub const SESSION_POLICY_LEN_MAX: usize = 2048;
/// Session policies that are cached in parsed form.
pub const SESSION_POLICY_CACHE_MAX: usize = 1024;
/// The longest session without a role, in seconds: seven days (MinIO).
pub const KEY_SESSION_S_MAX: u32 = 604_800;
/// Bytes of a session token.
pub const SESSION_TOKEN_LEN_MAX: usize = 8 * 1024;
/// How long a node without contact to a quorum serves stale reads to principals that are not administrators.
pub const REVOCATION_BOUND: Duration = Duration::from_secs(30);
/// By how many seconds the clock of an OIDC issuer may differ from that of the node.
pub const WEB_TOKEN_LEEWAY_SECONDS: u64 = 60;
/// Time that a person has to sign in at the identity provider.
pub const SIGN_ON_TIMEOUT: Duration = Duration::from_secs(600);
/// Roles between which a person can switch in the console.
pub const SIGN_ON_ROLES_MAX: usize = 50;
/// Time for fetching the discovery document and the keys of an issuer, and for each other request to it.
pub const ISSUER_TIMEOUT: Duration = Duration::from_secs(5);
/// The shortest time between two fetches from an issuer.
pub const ISSUER_FETCH_INTERVAL_MIN: Duration = Duration::from_secs(2);
/// Time after which the keys of an issuer are fetched again.
pub const ISSUER_KEYS_FRESH: Duration = Duration::from_secs(300);
/// Time for which the keys of an issuer are used while it is unreachable.
pub const ISSUER_KEYS_USABLE: Duration = Duration::from_secs(3600);
/// Bytes of a response of an issuer.
pub const ISSUER_DOCUMENT_LEN_MAX: usize = 256 * 1024;
/// Keys of an issuer (AWS).
pub const ISSUER_KEYS_MAX: usize = 100;
/// Bytes of the policy of a bucket, an access key or a role (AWS, for buckets).
pub const POLICY_LEN_MAX: usize = types::limits::IDENTITY_DOCUMENT_LEN_MAX;
/// Variables of one policy whose values a client chooses. Each can be as long as a header, and is expanded for every request.
pub const POLICY_REQUEST_VARIABLES_MAX: usize = 16;
/// Warnings that are reported for one policy.
pub const POLICY_WARNINGS_MAX: usize = 32;
/// Characters of one warning.
pub const POLICY_WARNING_LEN_MAX: usize = 240;
/// Different reasons that the response and the log give for the roles that do not trust a person.
pub const SIGN_ON_REASONS_MAX: usize = 8;
