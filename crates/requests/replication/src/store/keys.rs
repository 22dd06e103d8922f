//! Decides which keys may be sent to a store.
//!
//! Some stores treat a key as a path, and clean it. MinIO stores `/a` as `a`, and SeaweedFS writes `../other/a` into another
//! bucket. Both report success, so such a key must be refused before it is sent.

/// Whether every store keeps this key as it is. `is_empty` says that the object has no bytes.
pub(super) fn is_plain(key: &str, is_empty: bool) -> bool {
    !key.contains('\\') && (is_empty || !key.ends_with('/')) && !has_odd_segment(key)
}

/// Whether the store with this `Server` header keeps a key that is not plain.
pub(super) fn is_kept_by(server: &str, key: &str) -> bool {
    matches!(server, "Entangle" | "AmazonS3") || !(server.starts_with("SeaweedFS") || has_odd_segment(key))
}

fn has_odd_segment(key: &str) -> bool {
    let is_dots = |segment| matches!(segment, "." | "..");
    key.strip_suffix('/').unwrap_or(key).split('/').any(str::is_empty) || key.split(['/', '\\']).any(is_dots)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_that_a_store_would_change_is_not_sent() {
        for key in ["a", "a/b c+%20?#", "a/..b/.c", "dir/", "ü\n"] {
            assert!(is_plain(key, true), "{key}");
        }
        for (key, minio, seaweed) in [
            ("/a", false, false),
            ("/", false, false),
            ("a//b", false, false),
            ("a//", false, false),
            ("../other/a", false, false),
            ("a/./b", false, false),
            ("..\\other\\a", false, false),
            ("a\\b", true, false),
            ("full/", true, false),
        ] {
            assert!(!is_plain(key, false), "{key}");
            let kept = ["MinIO", "SeaweedFS 30GB 4.18", "Entangle"].map(|server| is_kept_by(server, key));
            assert_eq!(kept, [minio, seaweed, true], "{key}");
        }
    }
}
