//! Combines a kit with the flags that override it, such as new credentials or the URL of a copy of the repository.

use files::credentials::{CredentialsFile, Profile};

use crate::kit::Kit;

const ENDPOINT: &str = "endpoint";
const REGION: &str = "region";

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
        let is_given = |option: &str| names.iter().any(|name| option_of(name) == Some(option));
        kit.store_endpoint.take_if(|_| is_given(ENDPOINT));
        kit.store_region.take_if(|_| is_given(REGION));
        // Without them, new keys would be sent to the provider's own service.
        let is_kept = |option: &str| !is_given(option) && (option != ENDPOINT || endpoint.is_none());
        let earlier = CredentialsFile::parse(kit.credentials.as_deref().unwrap_or_default()).unwrap_or_default();
        let kept = pairs(&earlier).filter(|(name, _)| option_of(name).is_some_and(is_kept));
        kit.credentials = Some(extended(text, &kept.collect::<Vec<_>>()));
    }
    kit.store_endpoint = endpoint.map(str::to_owned).or(kit.store_endpoint);
    kit
}

/// The kit's credentials and region as one credentials file; `None` if it has neither.
pub(in crate::commands) fn settings(kit: &Kit) -> Option<String> {
    let Some(region) = &kit.store_region else { return kit.credentials.clone() };
    Some(extended(kit.credentials.as_deref().unwrap_or_default(), &[("aws_region", region.as_str())]))
}

/// The names of the settings in a credentials file, in lower case.
pub(super) fn setting_names(text: &str) -> Vec<String> {
    let file = CredentialsFile::parse(text).unwrap_or_default();
    pairs(&file).filter(|(_, value)| !value.is_empty()).map(|(name, _)| name.to_owned()).collect()
}

/// What a setting says about the service, whichever of its names is used; `None` for a part of an identity.
fn option_of(name: &str) -> Option<&str> {
    let mut prefixes = ["aws_", "google_", "azure_storage_", "azure_"].into_iter();
    match prefixes.find_map(|prefix| name.strip_prefix(prefix)).unwrap_or(name) {
        "endpoint_url_s3" | "endpoint_url" | "endpoint" | "base_url" => Some(ENDPOINT),
        "region" | "default_region" => Some(REGION),
        option @ ("allow_http" | "checksum_algorithm" | "virtual_hosted_style_request" | "account_name") => {
            Some(option)
        }
        _ => None,
    }
}

/// A credentials file with further settings. It is written anew, because a line cannot be added to JSON or CSV.
fn extended(text: &str, added: &[(&str, &str)]) -> String {
    match CredentialsFile::parse(text) {
        Ok(file) if !added.is_empty() && (file.profile(None).is_some() || file.profiles().is_empty()) => {
            let line = |(name, value): (&str, &str)| format!("{name}=\"{value}\"\n");
            pairs(&file).map(line).chain(added.iter().copied().map(line)).collect()
        }
        // The repository's client reports a file that cannot be used.
        _ => text.to_owned(),
    }
}

fn pairs(file: &CredentialsFile) -> impl Iterator<Item = (&str, &str)> {
    file.profile(None).into_iter().flat_map(Profile::settings)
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
    fn new_keys_go_to_the_service_that_the_old_ones_named() {
        let old = "AWS_SESSION_TOKEN=hush\nAWS_ENDPOINT_URL=http://old\nAWS_ALLOW_HTTP=true\n";
        let kit = Kit { credentials: Some(old.to_owned()), ..example() };
        let new = |flag, text| for_repository(&kit, "s3://copy", flag, Some(text)).credentials.unwrap();
        let kept = new(None, "AWS_ACCESS_KEY_ID=new");
        assert_eq!(setting_names(&kept), ["aws_access_key_id", "aws_endpoint_url", "aws_allow_http"]);
        assert!(!new(None, "endpoint_url=http://new").contains("old"));
        assert!(!new(Some("http://new"), "AWS_ACCESS_KEY_ID=new").contains("old"));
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
