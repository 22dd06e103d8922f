//! The encoding of batches.

use bytes::Bytes;
use types::command::{Batch, Command, DeleteItem, DeleteObjects, Op, PutObject};
use types::object::Body;

fn with(op: Op) -> Command {
    Command {
        salt: [7; 32],
        principal: "key".to_owned(),
        request: None,
        op,
        logic: 5,
        judged: Vec::new(),
        forwarded: None,
        deadline: None,
        in_flight: None,
        accepted: None,
    }
}

/// Encodes a batch of any commands, also of those that `Batch::command` refuses.
fn encode_unchecked(commands: &[Command]) -> Vec<u8> {
    let valid = vec![with(Op::PutObject(PutObject::default()))];
    let list = minicbor::to_vec(&valid).unwrap();
    let bytes = Batch::command(valid).to_bytes().unwrap();
    let at = bytes.windows(list.len()).position(|window| window == list).unwrap();
    [&bytes[..at], &minicbor::to_vec(commands).unwrap()[..], &bytes[at + list.len()..]].concat()
}

#[test]
fn bodies_are_slices_of_a_shared_input_and_copies_otherwise() {
    let put = |body: &'static [u8]| {
        with(Op::PutObject(PutObject { body: Body::Inline(Bytes::from_static(body)), ..PutObject::default() }))
    };
    let batch = Batch::command(vec![put(b"one"), put(b""), put(b"two")]);
    let input = Bytes::from(batch.to_bytes().unwrap());
    let slices = |command: &Command| {
        let Op::Batch(batch) = &command.op else { panic!("not a batch") };
        let is_slice = |body: &Bytes| input.as_ptr_range().contains(&body.as_ptr());
        batch.puts().filter(|put| matches!(&put.body, Body::Inline(body) if is_slice(body))).count()
    };
    let (shared, copied) = (Command::from_shared(&input).unwrap(), Command::from_bytes(&input).unwrap());
    assert_eq!((&shared, &copied), (&batch, &batch));
    assert_eq!((slices(&shared), slices(&copied)), (2, 0));
    drop(shared);
    assert!(input.is_unique(), "the decoder keeps no reference");
}

#[test]
fn only_a_bounded_list_of_puts_and_single_deletes_decodes() {
    let put = with(Op::PutObject(PutObject::default()));
    let full = Batch::command(vec![put.clone(); Batch::LEN_MAX]);
    assert_eq!(full.encoded_len(), full.to_bytes().unwrap().len());
    assert_eq!(Command::from_bytes(&full.to_bytes().unwrap()).unwrap(), full);
    assert_eq!(encode_unchecked(&vec![put.clone(); Batch::LEN_MAX]), full.to_bytes().unwrap());
    let delete = |keys| {
        with(Op::DeleteObjects(DeleteObjects { bucket: "b".to_owned(), items: vec![DeleteItem::default(); keys] }))
    };
    let mixed = Batch::command(vec![put.clone(), delete(1)]);
    assert_eq!(Command::from_bytes(&mixed.to_bytes().unwrap()).unwrap(), mixed);
    let too_long = vec![put.clone(); Batch::LEN_MAX + 1];
    for commands in [vec![], too_long, vec![put, with(Op::Barrier)], vec![full], vec![delete(0)], vec![delete(2)]] {
        assert!(Command::from_bytes(&encode_unchecked(&commands)).is_err());
    }
}
