//! The digests of a body. A large body has its MD5 computed apart from the others, in `md5_pool`.

use aws_lc_rs::digest as lc;
use md5::{Digest as _, Md5};
use minicbor::{Decode, Encode};
use types::object::ChecksumAlgorithm;
use xxhash_rust::xxh3::Xxh3;
use xxhash_rust::xxh64::Xxh64;

/// Which hashes a body needs beside MD5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct DigestChoice {
    /// SHA-256 for `x-amz-content-sha256`.
    #[n(0)]
    pub payload_sha256: bool,
    /// The checksum asked for, sent, or made by default.
    #[n(1)]
    pub checksum: Option<ChecksumAlgorithm>,
}

impl DigestChoice {
    fn sha256(self) -> bool {
        self.payload_sha256 || self.checksum == Some(ChecksumAlgorithm::Sha256)
    }

    /// Whether a slow hash is needed besides MD5, which then runs on a blocking thread.
    pub(crate) fn is_heavy(self) -> bool {
        use ChecksumAlgorithm::{Md5, Sha1, Sha512};
        self.sha256() || matches!(self.checksum, Some(Sha1 | Sha512 | Md5))
    }
}

/// The computed digests.
#[derive(Clone, Debug, Default, PartialEq, Eq, Encode, Decode)]
pub struct Digests {
    /// MD5.
    #[n(0)]
    pub md5: [u8; 16],
    /// SHA-256, if the payload's hash or the checksum needs it.
    #[n(1)]
    pub(crate) sha256: Option<[u8; 32]>,
    /// The checksum's value.
    #[n(2)]
    pub checksum: Option<(ChecksumAlgorithm, Vec<u8>)>,
}

/// One or more hashes that go over the same bytes.
pub struct Hashes {
    md5: Option<Md5>,
    sha256: Option<lc::Context>,
    rare: Option<(ChecksumAlgorithm, Box<RareHash>)>,
    crc: Option<(ChecksumAlgorithm, crc_fast::Digest)>,
}

/// The hash of a checksum that clients send only when asked to. Its state is large, so other requests do not carry it.
enum RareHash {
    Sha(lc::Context),
    Md5(Md5),
    Xxh64(Xxh64),
    Xxh3(Box<Xxh3>),
    Xxh128(Box<Xxh3>),
}

impl RareHash {
    fn new(algorithm: ChecksumAlgorithm) -> Option<Self> {
        Some(match algorithm {
            ChecksumAlgorithm::Sha1 => Self::Sha(lc::Context::new(&lc::SHA1_FOR_LEGACY_USE_ONLY)),
            ChecksumAlgorithm::Sha512 => Self::Sha(lc::Context::new(&lc::SHA512)),
            ChecksumAlgorithm::Md5 => Self::Md5(Md5::new()),
            ChecksumAlgorithm::XxHash64 => Self::Xxh64(Xxh64::new(0)),
            ChecksumAlgorithm::XxHash3 => Self::Xxh3(Box::default()),
            ChecksumAlgorithm::XxHash128 => Self::Xxh128(Box::default()),
            ChecksumAlgorithm::Crc32
            | ChecksumAlgorithm::Crc32c
            | ChecksumAlgorithm::Crc64Nvme
            | ChecksumAlgorithm::Sha256 => return None,
        })
    }

    fn update(&mut self, bytes: &[u8]) {
        match self {
            Self::Sha(hash) => hash.update(bytes),
            Self::Md5(hash) => hash.update(bytes),
            Self::Xxh64(hash) => hash.update(bytes),
            Self::Xxh3(hash) | Self::Xxh128(hash) => hash.update(bytes),
        }
    }

    fn finish(self) -> Vec<u8> {
        match self {
            Self::Sha(hash) => hash.finish().as_ref().to_vec(),
            Self::Md5(hash) => hash.finalize().to_vec(),
            Self::Xxh64(hash) => hash.digest().to_be_bytes().to_vec(),
            Self::Xxh3(hash) => hash.digest().to_be_bytes().to_vec(),
            Self::Xxh128(hash) => hash.digest128().to_be_bytes().to_vec(),
        }
    }
}

fn crc_of(algorithm: ChecksumAlgorithm) -> Option<crc_fast::CrcAlgorithm> {
    match algorithm {
        ChecksumAlgorithm::Crc32 => Some(crc_fast::CrcAlgorithm::Crc32IsoHdlc),
        ChecksumAlgorithm::Crc32c => Some(crc_fast::CrcAlgorithm::Crc32Iscsi),
        ChecksumAlgorithm::Crc64Nvme => Some(crc_fast::CrcAlgorithm::Crc64Nvme),
        _ => None,
    }
}

impl Hashes {
    /// MD5 and all hashes in `wanted`.
    pub fn all(wanted: DigestChoice) -> Self {
        Self { md5: Some(Md5::new()), ..Self::without_md5(wanted) }
    }

    /// All but MD5.
    pub fn without_md5(wanted: DigestChoice) -> Self {
        let crc = wanted.checksum.and_then(|algorithm| Some((algorithm, crc_fast::Digest::new(crc_of(algorithm)?))));
        Self {
            md5: None,
            sha256: wanted.sha256().then(|| lc::Context::new(&lc::SHA256)),
            rare: wanted.checksum.and_then(|algorithm| Some((algorithm, Box::new(RareHash::new(algorithm)?)))),
            crc,
        }
    }

    /// Hashes the next bytes.
    pub fn update(&mut self, bytes: &[u8]) {
        if let Some(md5) = &mut self.md5 {
            md5.update(bytes);
        }
        if let Some(sha256) = &mut self.sha256 {
            sha256.update(bytes);
        }
        if let Some((_, hash)) = &mut self.rare {
            hash.update(bytes);
        }
        if let Some((_, crc)) = &mut self.crc {
            crc.update(bytes);
        }
    }

    /// Stores the results in `digests`.
    pub fn finish(self, wanted: DigestChoice, digests: &mut Digests) {
        if let Some(md5) = self.md5 {
            digests.md5 = md5.finalize().into();
        }
        if let Some(sha256) = self.sha256 {
            let mut value = [0; 32];
            value.copy_from_slice(sha256.finish().as_ref());
            digests.sha256 = Some(value);
            if wanted.checksum == Some(ChecksumAlgorithm::Sha256) {
                digests.checksum = Some((ChecksumAlgorithm::Sha256, value.to_vec()));
            }
        }
        if let Some((algorithm, hash)) = self.rare {
            digests.checksum = Some((algorithm, hash.finish()));
        }
        if let Some((algorithm, crc)) = self.crc {
            let value = crc.finalize().to_be_bytes();
            digests.checksum = Some((algorithm, value[8 - algorithm.value_len()..].to_vec()));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::body::expected::ALGORITHMS;

    fn digest(wanted: DigestChoice, bytes: &[u8]) -> Digests {
        let mut digests = Digests::default();
        let mut hashes = Hashes::all(wanted);
        for piece in bytes.chunks(3) {
            hashes.update(piece);
        }
        hashes.finish(wanted, &mut digests);
        digests
    }

    fn hex(bytes: &[u8]) -> String {
        bytes.iter().map(|b| format!("{b:02x}")).collect()
    }

    #[test]
    fn known_values() {
        let known = [
            "cbf43926",
            "e3069283",
            "ae8b14860a799888",
            "f7c3bc1d808e04732adf679965ccc34ca7ae3441",
            "15e2b0d3c33891ebb0f1ef609ec419420c20e320ce94c65fbc8c3312448eb225",
            "d9e6762dd1c8eaf6d61b3c6192fc408d4d6d5f1176d0c29169bc24e71c3f274a\
             d27fcd5811b313d681f7e55ec02d73d499c95455b6b5bb503acf574fba8ffe85",
            "25f9e794323b453885f5181f1b624d0b",
            "8cb841db40e6ae83",
            "72dcb18b67a17dff",
            "33119477ede5dcd5e9716427681d5860",
        ];
        for (algorithm, value) in ALGORITHMS.into_iter().zip(known) {
            let wanted = DigestChoice { payload_sha256: false, checksum: Some(algorithm) };
            let digests = digest(wanted, b"123456789");
            assert_eq!(hex(&digests.md5), "25f9e794323b453885f5181f1b624d0b");
            let (found, bytes) = digests.checksum.expect("a checksum was wanted");
            assert_eq!((found, hex(&bytes).as_str()), (algorithm, value));
            assert_eq!(bytes.len(), algorithm.value_len());
        }
    }

    #[tokio::test]
    async fn a_large_body_gets_the_digests_that_a_small_one_would() {
        let bytes: bytes::Bytes = (0..crate::limits::HASH_BATCH_LEN + 1000).map(|at| (at % 251) as u8).collect();
        for (algorithm, payload_sha256) in ALGORITHMS.into_iter().zip([false, true].into_iter().cycle()) {
            let wanted = DigestChoice { payload_sha256, checksum: Some(algorithm) };
            let mut hasher = crate::body::Hasher::new(wanted);
            for piece in [bytes.slice(..bytes.len() - 7), bytes.slice(bytes.len() - 7..)] {
                hasher.push(piece).await.expect("the runtime is running");
            }
            assert_eq!(hasher.finish().await.ok(), Some(digest(wanted, &bytes)));
        }
    }
}
