//! Any text as a recovery kit, and as the contents and the surroundings of a valid one.
#![no_main]

use kit::{Kit, Malformed};

// The kit belongs to the binary, which cannot be linked. It needs the two modules below only for its preamble.
#[path = "../../crates/entangle/src/kit.rs"]
mod kit;

mod console {
    pub(crate) fn escaped(text: &str) -> String {
        text.to_owned()
    }

    pub(crate) fn wrap(text: &str, _width: usize, _indent: &str) -> String {
        text.to_owned()
    }
}

mod when {
    pub(crate) fn format(ms: u64) -> String {
        ms.to_string()
    }
}

libfuzzer_sys::fuzz_target!(|bytes: &[u8]| {
    let text = files::decode(bytes).to_string();
    let alone = Kit::decode(&text);
    let kit = Kit {
        id: String::new(),
        cluster: "cluster".to_owned(),
        created_ms: 1,
        repository: "s3://backups".to_owned(),
        store_endpoint: None,
        store_region: None,
        credentials: None,
        backup_key: "key".to_owned(),
        cluster_file: Some(text.clone()),
        lacks: Vec::new(),
    };
    let (id, written) = kit.encode();
    // The text around a kit may make it ambiguous, but never another kit.
    match Kit::decode(&format!("{text}\n{written}\n{text}")) {
        Ok(read) => assert_eq!(read, Kit { id, ..kit }),
        Err(_) => assert_ne!(alone, Err(Malformed::NoKit)),
    }
});
