//! Limits of the native API and the console.

use std::time::Duration;

/// Console sessions at one node; one more ends the oldest of the key that has the most.
pub const CONSOLE_SESSIONS_MAX: usize = 1024;
/// Time after which a console session ends.
pub const CONSOLE_SESSION_LIFETIME: Duration = Duration::from_secs(12 * 3600);
/// Bytes of a request to the console itself, such as a receipt and a policy to verify.
pub const CONSOLE_REQUEST_LEN_MAX: usize = 512 * 1024;
/// Bytes of a request to sign in.
pub const SIGN_IN_LEN_MAX: usize = access::limits::SESSION_TOKEN_LEN_MAX + 1024;
/// Failed sign-ins that one source may make at once.
pub const SIGN_IN_BURST: u32 = 10;
/// Time after which one failed sign-in stops counting.
pub const SIGN_IN_INTERVAL: Duration = Duration::from_secs(10);
/// Sources whose failed sign-ins are counted separately.
pub const SIGN_IN_SOURCES_MAX: usize = 1024;
/// Bytes of a small JSON request, such as a membership change or the policy of a key range.
pub const SMALL_DOCUMENT_LEN_MAX: usize = 64 * 1024;
/// Time without a change after which a watcher gets a heartbeat.
pub const WATCH_HEARTBEAT: Duration = Duration::from_secs(15);
/// Time that a watcher is told to wait before it reconnects.
pub const WATCH_RETRY: Duration = Duration::from_secs(1);
/// Bytes of a request that describes an access key or a role.
pub const IDENTITY_REQUEST_LEN_MAX: usize = 256 * 1024;
/// Keys in one page of the differences between two snapshots.
pub const DIFF_PAGE_KEYS_MAX: usize = 1000;
/// Time that a route waits for another group's part of its response.
pub const GROUP_REPORT_TIMEOUT: Duration = Duration::from_secs(10);
/// Changes of several steps that a node runs at once; further requests wait.
pub const DETACHED_CHANGES_MAX: usize = 256;
/// Commands that one request spends on deleting an orphaned bucket.
pub const PURGE_STEPS_MAX: usize = 32;
/// How long a route that also works without a quorum waits for the changes that other members have made.
pub(crate) const SETTINGS_CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);
