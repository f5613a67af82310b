//! Fuzzes the framing of an RPC stream, to which any peer that knows the cluster secret can write.

use super::frame::{Frame, FrameChannel, FrameTransport, WireError, METHOD_MAX};
use super::{pipe, serve, CallPermit, Rpc, MAX_FRAME};
use bytes::Bytes;
use futures::task::noop_waker;
use futures::AsyncWriteExt;
use pinfold_base::error::Error;
use std::task::{Context, Poll};
use testkit::fuzz::pieces;

/// A decoded stream: the method, the frames, and how it ended.
#[derive(Debug, PartialEq)]
struct Message {
    method: Option<String>,
    frames: Vec<Result<Bytes, Result<(), Error>>>,
    end: String,
}

/// Reads a stream whose pieces arrive one by one. If `watched` is set, the watcher polls it between pieces.
fn listen(pieces: &[Bytes], watched: bool) -> Message {
    let (mut far, near) = pipe::pipe();
    let mut channel = FrameChannel::new(FrameTransport::Local(near));
    let waker = noop_waker();
    let mut cx = Context::from_waker(&waker);
    let mut text = Message { method: None, frames: Vec::new(), end: String::new() };
    let mut rest = pieces.iter();
    let mut next = rest.next();
    loop {
        match next {
            Some(piece) => {
                futures::executor::block_on(far.write_all(piece)).expect("the pipe has room for an input");
                next = rest.next();
            }
            None => futures::executor::block_on(far.close()).expect("closed"),
        }
        let over = pieces.is_empty() || next.is_none();
        if watched {
            let _ = channel.poll_watch(&mut cx);
        }
        loop {
            let error = if text.method.is_none() {
                match channel.poll_method(&mut cx) {
                    Poll::Ready(Ok(method)) => {
                        assert!((1..=METHOD_MAX).contains(&method.len()));
                        text.method = Some(method);
                        continue;
                    }
                    Poll::Ready(Err(error)) => error,
                    Poll::Pending => break,
                }
            } else {
                match channel.poll_frame(&mut cx) {
                    Poll::Ready(Ok(Frame::Data(bytes))) => {
                        assert!(bytes.len() <= MAX_FRAME);
                        text.frames.push(Ok(bytes));
                        continue;
                    }
                    Poll::Ready(Ok(Frame::End(outcome))) => {
                        text.frames.push(Err(outcome));
                        continue;
                    }
                    Poll::Ready(Err(error)) => error,
                    Poll::Pending => break,
                }
            };
            text.end = match error {
                WireError::Gone => "gone".to_owned(),
                other => format!("{other:?}"),
            };
            return text;
        }
        if over && next.is_none() {
            futures::executor::block_on(far.close()).expect("closed");
        }
    }
}

/// Decodes arbitrary bytes as a stream, both whole and in pieces. The results must agree, and must
/// round-trip.
pub fn frames(data: &[u8]) {
    let Some((&seed, data)) = data.split_first() else { return };
    let whole = listen(&[Bytes::copy_from_slice(data)], false);
    let many: Vec<Bytes> = pieces::<Error>(data, seed).into_iter().flatten().collect();
    assert_eq!(listen(&many, seed & 1 == 1), whole, "it matters how it arrives");

    let Some(method) = &whole.method else { return };
    let (near, far) = pipe::pipe();
    let mut channel = FrameChannel::new(FrameTransport::Local(near));
    channel.push_method(method).expect("a name that was read can be written");
    let waker = noop_waker();
    let mut cx = Context::from_waker(&waker);
    for frame in &whole.frames {
        match frame {
            Ok(bytes) => {
                if channel.must_flush() {
                    assert!(matches!(channel.poll_flush(&mut cx), Poll::Ready(Ok(()))));
                }
                channel.push_bytes(bytes.clone()).expect("what was read can be written");
            }
            Err(outcome) => channel.push_end(outcome),
        }
    }
    assert!(matches!(channel.poll_flush(&mut cx), Poll::Ready(Ok(()))), "the pipe has room for an input");
    assert_eq!(channel.pending(), 0);
    drop(channel);
    let mut back = FrameChannel::new(FrameTransport::Local(far));
    let Poll::Ready(Ok(again)) = back.poll_method(&mut cx) else { panic!("the method is gone") };
    assert_eq!(&again, method);
    for frame in &whole.frames {
        match (back.poll_frame(&mut cx), frame) {
            (Poll::Ready(Ok(Frame::Data(bytes))), Ok(text)) => assert_eq!(&bytes, text),
            (Poll::Ready(Ok(Frame::End(outcome))), Err(text)) => assert_eq!(&outcome, text),
            (heard, text) => panic!("{text:?} was said and {:?} was heard", heard.is_ready()),
        }
    }
}

/// Sends raw bytes as a call to this peer and returns the messages of the response. Returns `None` if the
/// response has no end frame, as happens when the stream is malformed.
pub async fn raw_call(rpc: &Rpc, bytes: &[u8]) -> Option<Vec<Bytes>> {
    let (mut near, far) = pipe::pipe();
    let permit = CallPermit::take(&rpc.inner, rpc.host().peer_id()).ok()?;
    let serving = pinfold_base::runtime::spawn(serve(permit, FrameTransport::Local(far)));
    // The write may fail, because a handler can end the call without reading all of it.
    let _ = near.write_all(bytes).await;
    let _ = near.close().await;
    let mut channel = FrameChannel::new(FrameTransport::Local(near));
    let mut messages = Vec::new();
    loop {
        match std::future::poll_fn(|cx| channel.poll_frame(cx)).await {
            Ok(Frame::Data(message)) => messages.push(message),
            Ok(Frame::End(_)) => break,
            Err(WireError::Gone) => return None,
            Err(error) => panic!("the answer is malformed: {error:?}"),
        }
    }
    serving.await;
    Some(messages)
}

/// The names of all registered methods, sorted.
pub fn methods(rpc: &Rpc) -> Vec<&'static str> {
    let mut names: Vec<_> = rpc.inner.methods.read().keys().copied().collect();
    names.sort_unstable();
    names
}
