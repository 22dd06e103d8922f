//! The validity period of a certificate (RFC 5280, section 4.1), which the verifier checks but does not expose.

use rustls_pki_types::CertificateDer;
use webpki::EndEntityCert;
use yasna::models::{GeneralizedTime, UTCTime};
use yasna::tags::{TAG_GENERALIZEDTIME, TAG_UTCTIME};
use yasna::{ASN1Error, ASN1ErrorKind, ASN1Result, BERReader, Tag};

/// The start and end of a DER certificate's validity, in seconds since the Unix epoch. `None` if the certificate is
/// malformed or a time lies before 1970.
#[must_use]
pub fn validity(certificate: &[u8]) -> Option<(u64, u64)> {
    // The verifier's parser checks the lengths of the fields that are skipped below. yasna overflows on a huge one.
    EndEntityCert::try_from(&CertificateDer::from(certificate)).ok()?;
    let (not_before, not_after) = yasna::parse_der(certificate, |certificate| {
        certificate.read_sequence(|parts| {
            let period = read_period(parts.next())?;
            let (_algorithm, _signature) = (parts.next().read_der()?, parts.next().read_der()?);
            Ok(period)
        })
    })
    .ok()?;
    Some((not_before.try_into().ok()?, not_after.try_into().ok()?))
}

/// Reads a `TBSCertificate`, and returns its validity.
fn read_period(reader: BERReader<'_, '_>) -> ASN1Result<(i64, i64)> {
    reader.read_sequence(|fields| {
        let _version = fields.read_optional(|field| field.read_tagged(Tag::context(0), |version| version.read_u8()))?;
        for _ in ["serial number", "signature algorithm", "issuer"] {
            fields.next().read_der()?;
        }
        let period = fields.next().read_sequence(|times| Ok((read_time(times.next())?, read_time(times.next())?)))?;
        while fields.read_optional(|field| field.read_der())?.is_some() {}
        Ok(period)
    })
}

/// Accepts only the two forms of RFC 5280, section 4.1.2.5. A time zone offset could overflow the year 9999.
fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<i64> {
    let tag = reader.lookahead_tag()?;
    let text = reader.read_tagged_implicit(tag, |time| time.read_bytes())?;
    let seconds = match (tag, text.as_slice()) {
        (TAG_UTCTIME, text @ [.., b'Z']) if text.len() == 13 => {
            UTCTime::parse(text).map(|time| time.datetime().unix_timestamp())
        }
        (TAG_GENERALIZEDTIME, text @ [.., b'Z']) if text.len() == 15 && text[..14].iter().all(u8::is_ascii_digit) => {
            GeneralizedTime::parse(text).map(|time| time.datetime().unix_timestamp())
        }
        _ => None,
    };
    seconds.ok_or_else(|| ASN1Error::new(ASN1ErrorKind::Invalid))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use proptest::prelude::*;
    use time::OffsetDateTime;

    use super::*;

    fn certificate(not_before: i64, not_after: i64) -> Vec<u8> {
        let mut params = rcgen::CertificateParams::new(["example.test".to_owned()]).unwrap();
        params.not_before = OffsetDateTime::from_unix_timestamp(not_before).unwrap();
        params.not_after = OffsetDateTime::from_unix_timestamp(not_after).unwrap();
        params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec()
    }

    #[test]
    fn both_time_encodings_are_read() {
        // Times from 2050 on are encoded with a four-digit year.
        assert_eq!(validity(&certificate(0, 1_709_164_800)), Some((0, 1_709_164_800)));
        assert_eq!(validity(&certificate(1_700_000_000, 2_529_705_599)), Some((1_700_000_000, 2_529_705_599)));
        assert_eq!(validity(&certificate(-1, 1_700_000_000)), None);
        assert_eq!(validity(&certificate(0, 1)[..100]), None);
        let huge_serial = [&[0x30, 12, 0x30, 10, 0x02, 0x88][..], &[0xff; 8]].concat();
        assert_eq!(validity(&huge_serial), None);
    }

    proptest! {
        #[test]
        fn a_damaged_certificate_causes_no_panic(changes in prop::collection::vec((0_usize..130, any::<u8>()), 1..4)) {
            let mut damaged = certificate(1_700_000_000, 2_529_705_599);
            for (at, byte) in changes {
                damaged[at] = byte;
            }
            let _ = validity(&damaged);
        }
    }
}
