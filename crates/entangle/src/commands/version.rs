//! `entangle version`

use serde_json::json;

use crate::console::Report;

/// Contacts no node. The first line is that of `entangle --version`.
pub(super) fn run() -> Report {
    let (version, newest) = (crate::VERSION, catalog::LOGIC_VERSION);
    Report::done(
        json!({ "version": version, "cluster_version_max": newest }),
        format!(
            "entangle {version}\nSupports cluster versions up to {newest}. `entangle cluster status` shows what the members run."
        ),
    )
}
