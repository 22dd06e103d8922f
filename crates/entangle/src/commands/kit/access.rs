//! Combines a kit with the flags that override it, such as new credentials or the URL of a copy of the repository.

use files::credentials::CredentialsFile;

use crate::kit::Kit;

/// The kit for the repository at `url`. Its endpoint and credentials apply only to its own provider.
pub(in crate::commands) fn for_repository(
    kit: &Kit,
    url: &str,
    endpoint: Option<&str>,
    credentials: Option<&str>,
) -> Kit {
    let provider = |url: &str| url.split_once("://").map(|(scheme, _)| scheme.to_owned());
    let mut kit = if provider(url) == provider(&kit.repository) {
        kit.clone()
    } else {
        Kit { store_endpoint: None, store_region: None, credentials: None, ..kit.clone() }
    };
    url.clone_into(&mut kit.repository);
    if let Some(text) = credentials {
        let names = setting_names(text);
        kit.store_endpoint.take_if(|_| names.iter().any(|name| name.contains("endpoint")));
        kit.store_region.take_if(|_| names.iter().any(|name| name.ends_with("region")));
        kit.credentials = Some(text.to_owned());
    }
    kit.store_endpoint = endpoint.map(str::to_owned).or(kit.store_endpoint);
    kit
}

/// The kit's credentials and region as one credentials file; `None` if it has neither.
pub(in crate::commands) fn settings(kit: &Kit) -> Option<String> {
    let Some(region) = &kit.store_region else { return kit.credentials.clone() };
    let text = kit.credentials.as_deref().unwrap_or_default();
    // A line cannot be added to JSON or CSV. The repository's client reports a file that cannot be used.
    let file = CredentialsFile::parse(text).ok();
    let Some(file) = file.filter(|file| file.profile(None).is_some() || file.profiles().is_empty()) else {
        return Some(text.to_owned());
    };
    let pairs = file.profile(None).into_iter().flat_map(|profile| profile.settings());
    let pairs = pairs.chain([("aws_region", region.as_str())]);
    Some(pairs.map(|(name, value)| format!("{name}=\"{value}\"\n")).collect())
}

/// The names of the settings in a credentials file, in lower case.
pub(super) fn setting_names(text: &str) -> Vec<String> {
    let file = CredentialsFile::parse(text).unwrap_or_default();
    let settings = file.profile(None).into_iter().flat_map(|profile| profile.settings());
    settings.filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.to_owned()).collect()
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use crate::kit::tests::example;

    #[test]
    fn credentials_stay_with_their_provider() {
        let kit = Kit { store_endpoint: Some("https://store.example".to_owned()), ..example() };
        assert_eq!(for_repository(&kit, "s3://copy", None, None).credentials, kit.credentials);
        for url in ["/mnt/copy", "gs://copy"] {
            let copy = for_repository(&kit, url, None, None);
            assert_eq!((settings(&copy), copy.store_endpoint, copy.backup_key), (None, None, kit.backup_key.clone()));
        }
    }

    #[test]
    fn new_credentials_in_any_form_keep_the_region_unless_they_name_one() {
        for (given, region) in [
            (r#"{"AccessKeyId": "new", "SecretAccessKey": "a #b"}"#, "eu-west-1"),
            ("[work]\naws_access_key_id = new\naws_secret_access_key = 'a #b'\n", "eu-west-1"),
            ("AWS_ACCESS_KEY_ID=new\nAWS_SECRET_ACCESS_KEY='a #b'\nAWS_REGION=eu-north-1\n", "eu-north-1"),
        ] {
            let text = settings(&for_repository(&example(), "s3://copy", None, Some(given))).unwrap();
            let file = CredentialsFile::parse(&text).unwrap();
            let found = ["aws_access_key_id", "aws_region"].map(|name| file.profile(None).unwrap().get(name));
            assert_eq!(found, [Some("new"), Some(region)], "{given}");
            assert!(!text.contains("hush"));
        }
        assert_eq!(settings(&Kit { credentials: None, ..example() }).unwrap(), "aws_region=\"eu-west-1\"\n");
    }
}
