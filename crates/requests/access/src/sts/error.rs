//! The errors of STS, with the codes and statuses of AWS.

use std::sync::Arc;

use http::{Response, StatusCode};
use s3s::{Body, S3Error};
use s3wire::error::default_message;

use super::issuers::FetchError;
use super::{NAMESPACE, elements};
use crate::auth::Distrust;
use crate::context::RequestContext;
use crate::limits::SESSION_POLICY_LEN_MAX;

#[derive(Debug, thiserror::Error)]
pub(super) enum StsError {
    #[error("The supported actions are AssumeRole, AssumeRoleWithWebIdentity and GetCallerIdentity.")]
    InvalidAction,
    #[error("The request needs a Signature Version 4 in the Authorization header.")]
    Unsigned,
    #[error("{0}")]
    Validation(String),
    #[error("Not authorized to perform {0}: the role does not exist, or does not trust the caller.")]
    Denied(&'static str),
    #[error("Not authorized to perform sts:AssumeRole: {0}.")]
    Forbidden(&'static str),
    #[error("A gateway with a data-only token must not see the credentials of an administrator's role. Use a member.")]
    DataOnlyGateway,
    #[error("The session policy is longer than {SESSION_POLICY_LEN_MAX} bytes.")]
    PolicyTooLarge,
    #[error("{0}")]
    InvalidToken(&'static str),
    #[error(
        "The role does not trust the issuer of the web identity token. The claim iss is {0}, and the role must name exactly that URL, including any final slash."
    )]
    OtherIssuer(String),
    #[error("Incorrect token audience: the claim aud does not include {0}.")]
    OtherAudience(String),
    #[error("Not authorized to perform sts:AssumeRoleWithWebIdentity: {0}.")]
    Distrusted(Distrust),
    #[error("The web identity token has expired.")]
    ExpiredToken,
    #[error("The keys of the identity provider could not be fetched: {0}.")]
    Issuer(Arc<FetchError>),
    /// From the parts that STS shares with S3.
    #[error("{}", .0.message().unwrap_or_else(|| default_message(.0.code().as_str())))]
    S3(#[from] S3Error),
}

impl StsError {
    fn code(&self) -> (&str, StatusCode) {
        let (bad, forbidden) = (StatusCode::BAD_REQUEST, StatusCode::FORBIDDEN);
        match self {
            Self::InvalidAction => ("InvalidAction", bad),
            Self::Unsigned => ("MissingAuthenticationToken", forbidden),
            Self::Validation(_) => ("ValidationError", bad),
            Self::Denied(_) | Self::Forbidden(_) | Self::Distrusted(_) | Self::DataOnlyGateway => {
                ("AccessDenied", forbidden)
            }
            Self::PolicyTooLarge => ("PackedPolicyTooLarge", bad),
            Self::InvalidToken(_) | Self::OtherIssuer(_) | Self::OtherAudience(_) => ("InvalidIdentityToken", bad),
            Self::ExpiredToken => ("ExpiredTokenException", bad),
            // The SDKs retry this code.
            Self::Issuer(_) => ("IDPCommunicationError", bad),
            Self::S3(error) => match error.code().as_str() {
                "InvalidAccessKeyId" | "InvalidToken" => ("InvalidClientTokenId", forbidden),
                "MalformedPolicy" => ("MalformedPolicyDocument", bad),
                "ExpiredToken" => ("ExpiredToken", forbidden),
                "AuthorizationHeaderMalformed" => ("IncompleteSignature", bad),
                code => (code, error.status_code().unwrap_or(StatusCode::INTERNAL_SERVER_ERROR)),
            },
        }
    }

    pub(super) fn response(&self, context: &RequestContext) -> Response<Body> {
        let (code, status) = self.code();
        context.set_error_code(code);
        let blame = if status.is_server_error() { "Receiver" } else { "Sender" };
        // A message may quote the client's text, and XML cannot hold control characters.
        let message = self.to_string().replace(char::is_control, " ");
        let error = elements(&[("Type", blame), ("Code", code), ("Message", &message)]);
        let id = context.id.as_str();
        let mut response = Response::new(Body::from(format!(
            "<ErrorResponse xmlns=\"{NAMESPACE}\"><Error>{error}</Error><RequestId>{id}</RequestId></ErrorResponse>"
        )));
        *response.status_mut() = status;
        response
    }
}
