//! The inner encryption of payload frames: AES-256-GCM, with one key for each epoch and direction.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use parking_lot::Mutex;
use tokio::time::Instant;
use types::limits::MESH_KEY_EPOCHS_MAX;

use crate::links::frame::{FrameError, Header, Kind, SEAL_LEN};

const TAG_LEN: usize = 16;
const _: () = assert!(SEAL_LEN == NONCE_LEN + TAG_LEN);
/// How long a key is kept after the peer has moved to a later one. Frames wait in a stream for as long as nobody reads it.
const RETENTION: Duration = Duration::from_secs(600);

/// The frame keys of one link.
pub(in crate::links) struct Seal {
    /// Whether a payload frame without a seal is forbidden.
    is_required: bool,
    sending: Mutex<Option<Arc<SendKey>>>,
    receiving: Mutex<ReceiveKeys>,
}

struct SendKey {
    epoch: u32,
    key: LessSafeKey,
    counter: AtomicU64,
}

#[derive(Default)]
struct ReceiveKeys {
    /// Each key, with the time at which a frame of a later epoch was first opened.
    keys: BTreeMap<u32, (Arc<LessSafeKey>, Option<Instant>)>,
    /// The latest epoch that the peer has used.
    in_use: u32,
}

impl Seal {
    pub(in crate::links) fn new(is_required: bool) -> Self {
        Self { is_required, sending: Mutex::default(), receiving: Mutex::default() }
    }

    /// Sends with this key from now on. A key must never be set twice: its nonces would repeat.
    pub(in crate::links) fn send_with(&self, epoch: u32, key: &[u8; 32]) {
        *self.sending.lock() = Some(Arc::new(SendKey { epoch, key: cipher(key), counter: AtomicU64::new(0) }));
    }

    pub(super) fn stop_sending(&self) {
        *self.sending.lock() = None;
    }

    /// Accepts frames of this epoch from now on, and forgets keys that the peer has long left behind.
    pub(in crate::links) fn receive_with(&self, epoch: u32, key: &[u8; 32]) {
        let ReceiveKeys { keys, in_use } = &mut *self.receiving.lock();
        keys.retain(|_, (_, retired)| retired.is_none_or(|at| at.elapsed() < RETENTION));
        if keys.len() >= MESH_KEY_EPOCHS_MAX
            && let Some(oldest) = keys.keys().copied().find(|epoch| epoch != in_use)
        {
            keys.remove(&oldest);
        }
        keys.insert(epoch, (Arc::new(cipher(key)), None));
    }

    /// Forgets the key of an epoch that the peer has rejected.
    pub(in crate::links) fn forget(&self, epoch: u32) {
        self.receiving.lock().keys.remove(&epoch);
    }

    /// The header and sealed payload of a frame with these parts, or `None` if they are sent as they are. Fails if a seal is
    /// required and there is no key.
    pub(in crate::links) fn seal(&self, kind: Kind, parts: &[Bytes]) -> Result<Option<(Header, Bytes)>, FrameError> {
        let sending = self.sending.lock().clone();
        let Some(sending) = sending.filter(|_| kind.is_payload()) else {
            return self.check_unsealed(kind).map(|()| None);
        };
        let mut out = BytesMut::with_capacity(parts.iter().map(Bytes::len).sum::<usize>() + SEAL_LEN);
        out.put_u32(sending.epoch);
        out.put_u64(sending.counter.fetch_add(1, Ordering::Relaxed));
        parts.iter().for_each(|part| out.put_slice(part));
        let (nonce, text) = out.split_at_mut(NONCE_LEN);
        let tag = Nonce::try_assume_unique_for_key(nonce)
            .and_then(|nonce| sending.key.seal_in_place_separate_tag(nonce, Aad::from([kind as u8]), text))
            .map_err(|_| FrameError::Seal(kind))?;
        out.put_slice(tag.as_ref());
        Ok(Some((Header { kind, len: out.len(), is_sealed: true }, out.freeze())))
    }

    /// The plain payload of a received frame.
    pub(in crate::links) fn open(&self, header: Header, mut payload: BytesMut) -> Result<Bytes, FrameError> {
        if !header.is_sealed {
            return self.check_unsealed(header.kind).map(|()| payload.freeze());
        }
        let broken = || FrameError::Seal(header.kind);
        let (nonce, text) = payload.split_first_chunk_mut::<NONCE_LEN>().ok_or_else(broken)?;
        let epoch = (&nonce[..]).get_u32();
        let key = self.receiving.lock().keys.get(&epoch).ok_or_else(broken)?.0.clone();
        let opened = key.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from([header.kind as u8]), text);
        let len = opened.map_err(|_| broken())?.len();
        self.receiving.lock().used(epoch);
        Ok(payload.freeze().slice(NONCE_LEN..NONCE_LEN + len))
    }

    fn check_unsealed(&self, kind: Kind) -> Result<(), FrameError> {
        if self.is_required && kind.is_payload() { Err(FrameError::Unsealed(kind)) } else { Ok(()) }
    }
}

impl ReceiveKeys {
    fn used(&mut self, epoch: u32) {
        if epoch > self.in_use {
            self.keys.range_mut(self.in_use..epoch).for_each(|(_, (_, retired))| *retired = Some(Instant::now()));
            self.in_use = epoch;
        }
    }
}

fn cipher(key: &[u8; 32]) -> LessSafeKey {
    LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("AES-256 takes a key of 32 bytes"))
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;

    const TEXT: Bytes = Bytes::from_static(b"the same payload twice");

    #[test]
    fn a_sealed_frame_opens_only_unchanged_and_with_the_key_of_its_epoch() {
        let (sender, receiver) = (Seal::new(true), Seal::new(true));
        sender.send_with(1, &[1; 32]);
        let (header, sealed) = sender.seal(Kind::Journal, &[TEXT.slice(..5), TEXT.slice(5..)]).unwrap().unwrap();
        assert!(!sealed.windows(TEXT.len()).any(|window| window == TEXT));
        assert_ne!(sender.seal(Kind::Journal, &[TEXT]).unwrap().unwrap().1[NONCE_LEN..], sealed[NONCE_LEN..]);
        let open = |header, bytes: &[u8]| receiver.open(header, bytes.into());
        assert_eq!(open(header, &sealed), Err(FrameError::Seal(Kind::Journal)));
        receiver.receive_with(1, &[1; 32]);
        for epoch in 2..2000 {
            assert_eq!(open(header, &sealed), Ok(TEXT), "the key in use outlives any number of unused ones");
            receiver.receive_with(epoch, &[2; 32]);
        }
        assert_eq!(receiver.receiving.lock().keys.len(), MESH_KEY_EPOCHS_MAX);
        for at in 0..sealed.len() {
            let mut damaged = sealed.to_vec();
            damaged[at] ^= 1;
            assert!(open(header, &damaged).is_err() && open(header, &sealed[..at]).is_err(), "byte {at}");
        }
        assert!(open(Header { kind: Kind::Urgent, ..header }, &sealed).is_err());
    }

    #[test]
    fn a_required_seal_lets_no_plain_payload_out_or_in() {
        let (required, preferred) = (Seal::new(true), Seal::new(false));
        assert_eq!(required.seal(Kind::Urgent, &[TEXT]), Err(FrameError::Unsealed(Kind::Urgent)));
        assert_eq!(preferred.seal(Kind::Urgent, &[TEXT]), Ok(None));
        let (header, plain) = (Header::plain(Kind::Urgent, TEXT.len()), TEXT);
        assert_eq!(required.open(header, plain[..].into()), Err(FrameError::Unsealed(Kind::Urgent)));
        assert_eq!(preferred.open(header, plain[..].into()), Ok(TEXT));
        assert!(required.seal(Kind::Certificate, &[TEXT]).is_ok());
    }
}
