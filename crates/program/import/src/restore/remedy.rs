//! What to run for a key that another run may have left unfinished. Only the operator can tell that run's write from a client's.

use api::import::Version;

use super::plan::SOURCE_PREFIX;

/// The commands that finish a key of `bucket` in `backup`, whose current version in the bucket `into` is `current`.
pub(super) fn of((bucket, backup): (&str, &str), (into, key): (&str, &str), current: &Version) -> String {
    let source = quoted(&format!("s3://{bucket}/{key}"));
    let merge =
        |backup: &str| format!("repeat this command for {source} with `--into {into} --merge --backup {backup}`");
    match current.source.as_deref().and_then(|name| name.strip_prefix(SOURCE_PREFIX)) {
        Some(other) => format!("to finish that run, {}", merge(other)),
        None if current.marker => format!("unless a client has deleted the key, {}", merge(backup)),
        None => format!(
            "unless a client has written the current one, hide it with `aws s3api delete-object --bucket {into} --key={} \
             --if-match '\"{}\"'`, and {}",
            quoted(key),
            current.etag,
            merge(backup)
        ),
    }
}

/// One word for a shell.
fn quoted(text: &str) -> String {
    if text.contains(char::is_control) {
        let escaped: Vec<String> = text.bytes().map(|byte| format!("\\x{byte:02x}")).collect();
        format!("$'{}'", escaped.concat())
    } else {
        format!("'{}'", text.replace('\'', "'\\''"))
    }
}

#[cfg(test)]
mod tests {
    use super::quoted;

    #[test]
    fn a_key_stays_one_word_on_one_line() {
        assert_eq!(quoted("a b'$(c)"), r"'a b'\''$(c)'");
        assert_eq!(quoted("a\n"), r"$'\x61\x0a'");
    }
}
