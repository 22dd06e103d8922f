//! C2SP `tlog-proof`: index, inclusion proof and signed checkpoint in one text, for verification offline.

pub use ::verify::proof::{ProofCheckError, ProofTextError, TlogProof};
