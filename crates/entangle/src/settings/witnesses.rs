//! The settings `--witness` and `--witness-quorum`.

use ledger::note::{KeyKind, NOTE_LEN_MAX, VerifierKey};
use node::WitnessConfig;
use server::witness::split_url;
use types::limits::WITNESSES_MAX;

use super::Sourced;
use crate::exit::Failure;

/// `URL=KEY`, separated by commas. A key may be `@` and a file whose first line it is.
pub(crate) fn parse(found: &Sourced) -> Result<Vec<WitnessConfig>, Failure> {
    let refused = |item: &str, what: &str| {
        let item: String = item.chars().take(60).collect();
        Failure::usage(format!(
            "{}: {item:?} {what}; write it as http://HOST:PORT=NAME+ID+KEY, or =@FILE with the file witness.vkey of the witness",
            found.origin
        ))
    };
    let mut witnesses: Vec<WitnessConfig> = Vec::new();
    for item in found.text.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        let (url, key) = item.split_once('=').ok_or_else(|| refused(item, "has no key"))?;
        split_url(url).map_err(|reason| refused(item, &format!("has an invalid URL ({reason})")))?;
        let key = match key.strip_prefix('@') {
            Some(path) => first_line(path)
                .map_err(|error| refused(item, &format!("names a file that cannot be read: {error}")))?,
            None => key.to_owned(),
        };
        let key =
            VerifierKey::from_text(&key).map_err(|error| refused(item, &format!("has an invalid key ({error})")))?;
        if key.kind() == KeyKind::Ed25519 {
            return Err(refused(item, "has the key of a log, and not of a witness"));
        }
        if witnesses.iter().any(|known| known.key.key() == key.key() || known.key.name() == key.name()) {
            return Err(refused(item, "is named twice"));
        }
        witnesses.push(WitnessConfig { url: url.trim_end_matches('/').to_owned(), key });
    }
    if witnesses.len() > WITNESSES_MAX {
        return Err(Failure::usage(format!(
            "{}: {} witnesses exceed the limit of {WITNESSES_MAX}",
            found.origin,
            witnesses.len()
        )));
    }
    Ok(witnesses)
}

fn first_line(path: &str) -> std::io::Result<String> {
    Ok(files::read_text(path)?.trim_start().lines().next().unwrap_or_default().trim_end().to_owned())
}

/// How many of the witnesses have to cosign: a majority, if nothing is said.
pub(crate) fn quorum(found: &Sourced, witnesses: &[WitnessConfig]) -> Result<usize, Failure> {
    let refused = |what: String| Failure::usage(format!("{}: {what}", found.origin));
    let quorum = match found.text.as_str() {
        "" if witnesses.is_empty() => return Ok(0),
        "" => witnesses.len() / 2 + 1,
        text => text.parse().map_err(|_| refused(format!("{text:?} is not a number of witnesses; write it as 2")))?,
    };
    if quorum == 0 || quorum > witnesses.len() {
        return Err(refused(format!(
            "{quorum} of {} witnesses cannot cosign; choose a quorum between one and all of them",
            witnesses.len()
        )));
    }
    // One checkpoint holds the signatures of the members and theirs.
    let mut lens: Vec<usize> = witnesses.iter().map(WitnessConfig::line_len).collect();
    lens.sort_unstable();
    if lens[lens.len() - quorum..].iter().sum::<usize>() > NOTE_LEN_MAX * 3 / 4 {
        return Err(refused(format!(
            "the signatures of {quorum} witnesses do not fit into one checkpoint; use the Ed25519 keys of some (the \
             second line of witness.vkey), or require fewer with --witness-quorum"
        )));
    }
    Ok(quorum)
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::settings::Origin;

    const KEY: &str = "node-1.example+bb51b4e6+BIqI4910CfGV/VLbLTy6XXLKZwm/HZQSG/N0iAG0D29c";
    const LOG: &str = "entangle.example/log/1+c8baf831+AYqI4910CfGV/VLbLTy6XXLKZwm/HZQSG/N0iAG0D29c";

    fn found(text: &str) -> Result<Vec<WitnessConfig>, Failure> {
        parse(&Sourced { text: text.to_owned(), origin: Origin::Flag("witness") })
    }

    #[test]
    fn witnesses_are_urls_with_keys() {
        assert_eq!(found("").unwrap(), []);
        let witnesses = found(&format!(" https://witness.example/log/1/={KEY},")).unwrap();
        assert_eq!(
            (witnesses[0].url.as_str(), witnesses[0].key.name()),
            ("https://witness.example/log/1", "node-1.example")
        );
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("witness.vkey");
        std::fs::write(&path, format!("{KEY}\nanother\n")).unwrap();
        assert_eq!(found(&format!("http://w.example=@{}", path.display())).unwrap()[0].key, witnesses[0].key);
        for (text, reason) in [
            ("http://w.example=@/nowhere".to_owned(), "names a file"),
            ("http://w.example".to_owned(), "has no key"),
            (format!("w.example={KEY}"), "has an invalid URL"),
            (format!("http://w.example/a b={KEY}"), "has an invalid URL"),
            (format!("http://w.example={}", &KEY[..40]), "has an invalid key"),
            (format!("http://w.example={LOG}"), "has the key of a log"),
            (format!("http://w.example={KEY},http://v.example={KEY}"), "is named twice"),
        ] {
            let refused = found(&text).unwrap_err();
            assert!(refused.sentence.contains(reason) && refused.sentence.starts_with("--witness: "), "{refused}");
        }
    }

    #[test]
    fn a_majority_has_to_cosign_unless_somebody_says_otherwise() {
        let witness = |number: u8, kind, len| {
            let key = VerifierKey::new(&format!("w{number}"), kind, &vec![number; len]).unwrap();
            WitnessConfig { url: String::new(), key }
        };
        let quorum = |text: &str, witnesses: &[WitnessConfig]| {
            quorum(&Sourced { text: text.to_owned(), origin: Origin::Flag("witness-quorum") }, witnesses)
        };
        let known = VerifierKey::from_text(KEY).unwrap();
        let short = vec![WitnessConfig { url: String::new(), key: known }; 7];
        let long: Vec<_> = (1..=7).map(|number| witness(number, KeyKind::MlDsa44, 1312)).collect();
        for (text, witnesses, wanted) in
            [("", &short[..0], 0), ("", &short[..2], 2), ("", &short, 4), ("1", &short, 1), ("", &long[..5], 3)]
        {
            assert_eq!(quorum(text, witnesses).unwrap(), wanted, "{text:?} of {}", witnesses.len());
        }
        for (text, witnesses) in [("1", &short[..0]), ("0", &short), ("8", &short), ("two", &short), ("", &long)] {
            assert!(quorum(text, witnesses).unwrap_err().sentence.starts_with("--witness-quorum: "), "{text:?}");
        }
    }
}
