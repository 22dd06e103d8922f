//! NATS credentials: an NKey, which signs the server's nonce, and optionally a user JWT.

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::Value;

use super::error::SettingsError;

const BASE32: &[u8; 32] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZ234567";
/// The first byte of a user's public key, which makes its text begin with `U`.
const USER_PREFIX: u8 = 20 << 3;

pub(super) struct Credentials {
    key: Ed25519KeyPair,
    jwt: Option<String>,
}

impl Credentials {
    /// Reads a `.creds` file, or a seed alone.
    pub(super) fn parse(text: &str) -> Result<Self, SettingsError> {
        let line = |start: &str| text.lines().map(str::trim).find(|line| line.starts_with(start));
        let key = line("SU").and_then(|seed| {
            // Two bytes of prefix, the seed, and a checksum.
            let bytes = regroup(seed.bytes().map(digit).collect::<Option<_>>()?, 5, 8);
            let (checked, checksum) = bytes.get(..36)?.split_at(34);
            (crc16(checked) == checksum).then(|| Ed25519KeyPair::from_seed_unchecked(&checked[2..]).ok())?
        });
        let key = key.ok_or(SettingsError("the credentials have no valid NKey seed of a user"))?;
        Ok(Self { key, jwt: line("eyJ").map(str::to_owned) })
    }

    /// Adds the identity and the signature of `nonce` to the options of `CONNECT`.
    pub(super) fn sign(&self, nonce: &str, options: &mut Value) {
        options["sig"] = URL_SAFE_NO_PAD.encode(self.key.sign(nonce.as_bytes())).into();
        match &self.jwt {
            Some(jwt) => options["jwt"] = jwt.as_str().into(),
            None => {
                let mut bytes = [&[USER_PREFIX], self.key.public_key().as_ref()].concat();
                bytes.extend(crc16(&bytes));
                let digits = regroup(bytes, 8, 5).into_iter().map(|digit| char::from(BASE32[usize::from(digit)]));
                options["nkey"] = digits.collect::<String>().into();
            }
        }
    }
}

fn digit(character: u8) -> Option<u8> {
    (0..).zip(BASE32).find_map(|(value, known)| (*known == character).then_some(value))
}

/// Splits a sequence of `from`-bit numbers into `to`-bit numbers. Bits that are left over are dropped.
fn regroup(numbers: Vec<u8>, from: u8, to: usize) -> Vec<u8> {
    let bits: Vec<u8> =
        numbers.into_iter().flat_map(|number| (0..from).rev().map(move |bit| number >> bit & 1)).collect();
    bits.chunks_exact(to).map(|bits| bits.iter().fold(0, |number, bit| number << 1 | bit)).collect()
}

/// CRC-16/XMODEM, little endian.
fn crc16(bytes: &[u8]) -> [u8; 2] {
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
    bytes.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u16::from(*byte) << 8, shift)).to_le_bytes()
}
