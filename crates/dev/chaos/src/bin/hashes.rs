//! Prints the CPU time per GB of each hash on the path of a large object. Their sum is the limit for `bench/run.sh large`.

#![allow(clippy::print_stdout, reason = "it prints a table")]

use std::hint::black_box;
use std::time::Instant;

use anyhow::anyhow;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use md5_many::{Md5Many, Md5State};

const CHUNK_LEN: usize = 4 << 20;
const RUNS: usize = 25;

fn main() -> anyhow::Result<()> {
    let (chunk, engine) = (vec![7; CHUNK_LEN], Md5Many::new());
    let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[1; 32]).map_err(|_| anyhow!("no AES-256"))?);
    let (lanes, nonce) = (engine.lanes(), || Nonce::assume_unique_for_key([0; 12]));
    println!("| Hash | CPU seconds per GB |\n| --- | ---: |");
    report("MD5, one body", 1, || md5_many::md5(black_box(&chunk)));
    report(&format!("MD5, {lanes} bodies at once"), lanes, || {
        let mut states = vec![Md5State::new(); lanes];
        engine.update_many(&mut states, &vec![black_box(&chunk[..]); lanes]);
        states
    });
    report("CRC-64/NVME", 1, || crc_fast::checksum(crc_fast::CrcAlgorithm::Crc64Nvme, black_box(&chunk)));
    report("BLAKE3", 1, || blake3::hash(black_box(&chunk)));
    report("GMAC, for the tag", 1, || key.seal_in_place_separate_tag(nonce(), Aad::from(black_box(&chunk)), &mut []));
    Ok(())
}

/// Prints the median time of hashing so many chunks.
fn report<T>(name: &str, chunks: usize, mut hash: impl FnMut() -> T) {
    let mut times = [(); RUNS].map(|()| {
        let began = Instant::now();
        black_box(hash());
        began.elapsed()
    });
    times.sort();
    println!("| {name} | {:.2} |", times[RUNS / 2].as_secs_f64() * 1e9 / (chunks * CHUNK_LEN) as f64);
}
