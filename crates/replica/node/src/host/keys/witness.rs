//! The keys of a witness (`entangle witness`), in a directory that no node uses. Both keys derive from one seed
//! (`docs/internals/formats/witness.md`).

use std::path::Path;

use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::signature::{KeyPair as _, ML_DSA_44_SIGNING, PqdsaKeyPair};
use types::sign::MlDsaSigner;
use zeroize::Zeroizing;

use super::{NodeKey, open_key, unusable};
use crate::error::StartError;

/// File name of the seed.
const FILE: &str = "witness.key";
/// First line of that file.
const HEADER: &str = "entangle-witness-key-v1";
/// What is hashed before the seed, to make that of the ML-DSA-44 key.
const ML_DSA_DOMAIN: &[u8] = b"entangle/witness-ml-dsa/v1\n";

/// Both keys of a witness.
pub struct WitnessKeys {
    /// Everybody can check what it signs.
    pub ed25519: NodeKey,
    /// A quantum computer does not forge what it signs.
    pub ml_dsa: MlDsaKey,
}

impl WitnessKeys {
    /// Reads them; with `create`, makes them where there are none.
    pub fn open(folder: &Path, create: bool) -> Result<Self, StartError> {
        let path = folder.join(FILE);
        Self::from_seed(&*open_key(&path, HEADER, create)?, &path)
    }

    fn from_seed(seed: &[u8; 32], path: &Path) -> Result<Self, StartError> {
        let mut context = Context::new(&SHA256);
        context.update(ML_DSA_DOMAIN);
        context.update(seed);
        let ml_dsa_seed = Zeroizing::new(context.finish().as_ref().to_vec());
        let pair = PqdsaKeyPair::from_seed(&ML_DSA_44_SIGNING, &ml_dsa_seed)
            .map_err(|_| unusable(path, "does not yield an ML-DSA-44 key; restore it from a copy"))?;
        Ok(Self { ed25519: NodeKey::from_seed(seed, path)?, ml_dsa: MlDsaKey(pair) })
    }
}

/// An ML-DSA-44 key (FIPS 204).
pub struct MlDsaKey(PqdsaKeyPair);

impl MlDsaSigner for MlDsaKey {
    fn public_key(&self) -> &[u8] {
        self.0.public_key().as_ref()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        let mut signature = vec![0; ML_DSA_44_SIGNING.signature_len()];
        self.0.sign(message, &mut signature).expect("a message of any length can be signed");
        signature
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use aws_lc_rs::digest::digest;
    use ledger::cosignature;
    use ledger::note::{KeyKind, VerifierKey};

    use super::*;

    /// The vector of `docs/internals/formats/witness.md`, which Python's `cryptography` gave.
    #[test]
    fn the_seed_makes_the_documented_key_and_that_signs() {
        let seed = core::array::from_fn(|at| u8::try_from(at).unwrap());
        let keys = WitnessKeys::from_seed(&seed, Path::new("")).unwrap();
        let public = digest(&SHA256, keys.ml_dsa.public_key());
        let public: String = public.as_ref().iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(include_str!("../../../../../../docs/internals/formats/witness.md").contains(&public), "{public}");

        let text = "log.example\n0\n47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU=\n";
        let key = VerifierKey::new("w", KeyKind::MlDsa44, keys.ml_dsa.public_key()).unwrap();
        let line = cosignature::sign_ml_dsa(text, "w", &keys.ml_dsa, 7).unwrap();
        assert_eq!(key.check(text, &line), Ok(Some(7)));
        assert!(key.check(&text.replacen('0', "1", 1), &line).is_err());
    }
}
