//! What the import knows about something in the source. Only [`Fact::Absent`] may remove or weaken anything in Entangle.

use client::Error;

/// The result of asking the source for a setting, a version, or its tags or locks.
#[derive(Debug)]
pub(crate) enum Fact<T> {
    /// The source returned it.
    Present(T),
    /// The source itself, in an S3 error document, stated that it does not exist.
    Absent,
    /// The request failed or was forbidden, or the response may be a proxy's.
    Unknown(Error),
}

impl<T> Fact<T> {
    /// `absent` has the S3 error codes that confirm absence. A status alone confirms nothing.
    pub(crate) fn of(response: Result<T, Error>, absent: &[&str]) -> Self {
        match response {
            Ok(found) => Self::Present(found),
            Err(Error::Refused(refused)) if absent.contains(&refused.code.as_str()) => Self::Absent,
            Err(error) => Self::Unknown(error),
        }
    }

    /// A bucket's setting is absent if the store says that the bucket lacks it, or that it has no such feature.
    pub(crate) fn of_setting(response: Result<T, Error>) -> Self {
        // Each setting has a code of its own, and stores spell them differently.
        let names_setting = |code: &str| {
            (code.contains("NoSuch") || code.contains("NotFound"))
                && !["NoSuchBucket", "NoSuchKey", "NoSuchVersion", "NotFound"].contains(&code)
        };
        match response {
            Err(Error::Refused(refused)) if refused.status == 404 && names_setting(&refused.code) => Self::Absent,
            response => Self::of(response, &["NotImplemented", "MethodNotAllowed"]),
        }
    }

    /// `None` for confirmed absence, and an error if the fact is unknown.
    pub(crate) fn known(self) -> Result<Option<T>, Error> {
        match self {
            Self::Present(found) => Ok(Some(found)),
            Self::Absent => Ok(None),
            Self::Unknown(error) => Err(error),
        }
    }
}
