//! Verifies the signature, the issuer, the audience and the validity period of an OIDC token.

use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{AlgorithmFamily, DecodingKey, Header, Validation};
use serde::Deserialize;
use serde_json::{Map, Value};
use types::identity::WebIdentity;
use types::limits::TEXT_LEN_MAX;

use super::error::StsError;
use super::issuers::Issuers;
use crate::auth::{Claims, quoted};
use crate::limits::WEB_TOKEN_LEEWAY_SECONDS;

/// The claims of a valid token. Whether a role trusts them is for [`crate::auth::Trust`] to say.
pub(super) async fn verify(issuers: &Issuers, trust: &WebIdentity, token: &str) -> Result<Claims, StsError> {
    let token = Unverified::parse(trust, token)?;
    let keys = issuers.keys(trust, token.header.kid.as_deref()).await.map_err(StsError::Issuer)?;
    token.verify(trust, &keys)
}

/// A token that names the trusted issuer, and whose signature is still unchecked.
pub(super) struct Unverified<'a> {
    text: &'a str,
    header: Header,
    subject: String,
}

impl<'a> Unverified<'a> {
    pub(super) fn parse(trust: &WebIdentity, text: &'a str) -> Result<Self, StsError> {
        #[derive(Deserialize)]
        struct Names {
            iss: String,
            sub: String,
        }
        let malformed =
            |_| StsError::InvalidToken("The web identity token is not a signed JWT with an issuer and a subject.");
        let header = jsonwebtoken::decode_header(text).map_err(malformed)?;
        // With a MAC, anybody could sign with the issuer's public key.
        if header.alg.family() == AlgorithmFamily::Hmac {
            return Err(StsError::InvalidToken("The web identity token must be signed with a public-key algorithm."));
        }
        let names: Names = jsonwebtoken::dangerous::insecure_decode_claims(text).map_err(malformed)?;
        if names.iss != trust.issuer {
            return Err(StsError::OtherIssuer(quoted([&names.iss])));
        }
        Ok(Self { text, header, subject: names.sub })
    }

    pub(super) fn verify(self, trust: &WebIdentity, keys: &[DecodingKey]) -> Result<Claims, StsError> {
        let mut validation = Validation::new(self.header.alg);
        validation.set_required_spec_claims(&["exp", "aud", "iss", "sub"]);
        validation.set_audience(&[&trust.audience]);
        validation.set_issuer(&[&trust.issuer]);
        (validation.validate_nbf, validation.leeway) = (true, WEB_TOKEN_LEEWAY_SECONDS);
        let mut refusal =
            StsError::InvalidToken("The signature of the web identity token matches no key of its issuer.");
        for key in keys {
            let decoded = jsonwebtoken::decode::<Map<String, Value>>(self.text, key, &validation);
            refusal = match decoded.map_err(|error| error.into_kind()) {
                Ok(verified) => {
                    return Ok(Claims::new(printable(self.subject)?, verified.claims));
                }
                Err(ErrorKind::ExpiredSignature) => StsError::ExpiredToken,
                Err(ErrorKind::InvalidAudience) => StsError::OtherAudience(quoted([&trust.audience])),
                Err(ErrorKind::ImmatureSignature) => StsError::InvalidToken("The web identity token is not valid yet."),
                Err(ErrorKind::MissingRequiredClaim(_) | ErrorKind::InvalidClaimFormat(_)) => {
                    StsError::InvalidToken("The web identity token needs valid claims exp and aud.")
                }
                Err(_) => refusal,
            };
        }
        Err(refusal)
    }
}

fn printable(subject: String) -> Result<String, StsError> {
    if !(1..=TEXT_LEN_MAX).contains(&subject.len()) || subject.contains(char::is_control) {
        return Err(StsError::InvalidToken(
            "The subject of the web identity token must have 1 to 255 printable bytes.",
        ));
    }
    Ok(subject)
}
