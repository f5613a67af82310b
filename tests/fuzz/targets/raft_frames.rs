//! Round-trips Raft frames from the wire, and the values of the related small codecs.

use pinfold_raft::membership::{decode_change, encode_change};
use pinfold_raft::message::{
    decode, decode_conf_state, encode_conf_state, encode_messages, encode_notice, is_remote, FrameBody,
    MAX_FRAME_BYTES,
};
use raft::eraftpb::Message;

/// Decodes arbitrary bytes as a frame, a configuration and a membership change.
pub(super) fn frames(data: &[u8]) {
    if let Ok(frame) = decode(data) {
        assert!(frame.from != 0 && frame.to != 0, "nobody has the Raft id 0");
        let again = match &frame.body {
            FrameBody::Messages(messages) => {
                assert!(messages.iter().all(|m| is_remote(m.get_msg_type())), "not for another process");
                assert!(messages.iter().all(|m| m.from == frame.from && m.to == frame.to));
                encode_messages(frame.cluster_id, frame.from, frame.to, messages)
            }
            notice => vec![encode_notice(frame.cluster_id, frame.from, frame.to, notice)],
        };
        let mut seen: Vec<Message> = Vec::new();
        for bytes in &again {
            assert!(bytes.len() <= MAX_FRAME_BYTES);
            let read = decode(bytes).expect("what was written can be read");
            assert_eq!((read.cluster_id, read.from, read.to), (frame.cluster_id, frame.from, frame.to));
            match read.body {
                FrameBody::Messages(messages) => seen.extend(messages),
                notice => assert_eq!(notice, frame.body),
            }
        }
        if let FrameBody::Messages(messages) = &frame.body {
            // A round trip sorts the id lists of a configuration and preserves everything else.
            let sorted = |messages: &[Message]| {
                let mut messages = messages.to_vec();
                for conf in messages.iter_mut().filter(|m| m.has_snapshot()) {
                    let conf = conf.mut_snapshot().mut_metadata().mut_conf_state();
                    *conf = decode_conf_state(&encode_conf_state(conf)).expect("read again");
                }
                messages
            };
            assert_eq!(sorted(&seen), sorted(messages));
        }
    }
    if let Ok(conf) = decode_conf_state(data) {
        let bytes = encode_conf_state(&conf);
        let again = decode_conf_state(&bytes).expect("read again");
        assert_eq!(encode_conf_state(&again), bytes, "equal configurations are equal bytes");
    }
    if let Ok((id, change)) = decode_change(data) {
        assert_eq!(decode_change(&encode_change(id, &change)).expect("read again"), (id, change));
    }
}
