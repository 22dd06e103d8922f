//! The caller of a request that one node makes of another. It replaces the signature, and counts only on connections between nodes.

use std::borrow::Cow;
use std::sync::Arc;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::hmac;
use http::HeaderValue;
use minicbor::{Decode, Encode};
use s3s::auth::Credentials;
use s3s::{S3Result, s3_error};
use s3wire::groups;

use super::{Authenticator, Caller, Location, SignedIn, Signer, Version};
use crate::policy::{ConditionValues, HEADER_KEYS};

/// A caller that this node has verified again.
pub struct Relayed {
    /// `None` for an anonymous client.
    pub signed_in: Option<SignedIn>,
    /// The values of the client's own request, if the relayed request is a different one. They lack the address and the scheme.
    pub condition_values: Option<ConditionValues>,
}

#[derive(Encode, Decode)]
struct Envelope {
    #[n(0)]
    key: Option<Key>,
    #[n(1)]
    values: Option<Values>,
}

#[derive(Encode, Decode)]
struct Key {
    #[n(0)]
    access_key: String,
    #[n(1)]
    session_token: Option<String>,
    /// Names the secret, so that one that has been replaced stays refused.
    #[cbor(n(2), with = "minicbor::bytes")]
    fingerprint: Vec<u8>,
    #[n(3)]
    is_v2: bool,
    /// 0 header, 1 query, 2 form.
    #[n(4)]
    location: u8,
}

#[derive(Encode, Decode)]
struct Values {
    #[n(0)]
    referer: Option<String>,
    #[n(1)]
    user_agent: Option<String>,
    #[n(2)]
    headers: Vec<(String, String)>,
    #[n(3)]
    request_tags: Vec<(String, String)>,
}

/// The value of the header `entangle-caller`.
pub fn relay(signer: Option<&Signer>, caller: &Caller, values: Option<&ConditionValues>) -> HeaderValue {
    let key = signer.map(|signer| Key {
        access_key: signer.credentials.access_key.clone(),
        session_token: caller.session_token(),
        fingerprint: fingerprint(&signer.credentials),
        is_v2: signer.version == Version::V2,
        location: match signer.location {
            Location::Header => 0,
            Location::Query => 1,
            Location::Form => 2,
        },
    });
    let values = values.map(|values| Values {
        referer: values.referer.clone(),
        user_agent: values.user_agent.as_deref().map(str::to_owned),
        headers: values.values.iter().map(|(name, value)| ((*name).to_owned(), value.clone().into_owned())).collect(),
        request_tags: values.request_tags.clone(),
    });
    let mut header = groups::to_header(&Envelope { key, values });
    header.set_sensitive(true);
    header
}

impl Authenticator {
    /// Checks the header `entangle-caller` against this group's access keys and roles.
    pub async fn verify_relayed(&self, header: &HeaderValue) -> S3Result<Relayed> {
        let malformed = || s3_error!(InternalError, "Another node has sent a caller that cannot be read.");
        let Envelope { key, values } = groups::of_header(header).ok_or_else(malformed)?;
        let mut signed_in = None;
        if let Some(key) = key {
            let version = if key.is_v2 { Version::V2 } else { Version::V4 };
            let location = match key.location {
                0 => Location::Header,
                1 => Location::Query,
                _ => Location::Form,
            };
            let verify = |credentials: Arc<Credentials>| {
                let is_same = verify_slices_are_equal(&fingerprint(&credentials), &key.fingerprint).is_ok();
                let signer = Signer { credentials, version, location, scope: None, plus_is_space: false };
                is_same.then_some(signer).ok_or_else(|| s3_error!(SignatureDoesNotMatch))
            };
            let (signer, caller) =
                self.identities.authenticate(&key.access_key, key.session_token.as_deref(), verify).await?;
            signed_in = Some(SignedIn { signer, caller });
        }
        let signer = signed_in.as_ref().map(|signed_in| &signed_in.signer);
        let condition_values = values.map(|Values { referer, user_agent, headers, request_tags }| {
            let known = |(name, value): (String, String)| {
                Some((HEADER_KEYS.into_iter().find(|key| *key == name)?, Cow::<str>::Owned(value)))
            };
            let user_agent = user_agent.map(Arc::<str>::from);
            let values = headers.into_iter().filter_map(known).collect();
            ConditionValues {
                referer,
                user_agent,
                values,
                request_tags,
                is_relayed: true,
                ..ConditionValues::of_signer(signer)
            }
        });
        Ok(Relayed { signed_in, condition_values })
    }
}

fn fingerprint(credentials: &Credentials) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, credentials.secret_key.expose().as_bytes());
    hmac::sign(&key, b"entangle/relayed-caller/v1").as_ref()[..16].to_vec()
}
