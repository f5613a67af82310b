//! Buffers an import's output, so that a client can fetch it again.

use futures::stream::{self, BoxStream};
use futures::StreamExt as _;
use pinfold_base::error::{Error, Result};
use pinfold_base::types::{json, AddedOutput};
use std::collections::VecDeque;

/// Maximum bytes of JSON that are kept. Earlier lines are dropped first, since the pinned roots come last.
const MAX_ANSWER: usize = 1 << 20;

#[derive(Default)]
pub(super) struct BufferedResponse {
    /// Stored as JSON, which takes much less memory.
    lines: VecDeque<Box<[u8]>>,
    bytes: usize,
    omitted: u64,
    error: Option<Error>,
}

impl BufferedResponse {
    /// Collects an import's output until it ends.
    pub(super) async fn of(mut added: BoxStream<'static, Result<AddedOutput>>) -> BufferedResponse {
        let mut answer = BufferedResponse::default();
        while let Some(line) = added.next().await {
            match line.and_then(|line| json::to_vec(&line)) {
                Ok(line) => answer.keep(line.into()),
                Err(error) => answer.error = Some(error),
            }
        }
        answer
    }

    pub(super) fn failed(error: Error) -> BufferedResponse {
        BufferedResponse { error: Some(error), ..BufferedResponse::default() }
    }

    fn keep(&mut self, line: Box<[u8]>) {
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > MAX_ANSWER {
            let Some(oldest) = self.lines.pop_front() else { return };
            self.bytes -= oldest.len();
            self.omitted += 1;
        }
    }

    pub(super) fn lines(&self) -> BoxStream<'static, Result<AddedOutput>> {
        let read = |line: Box<[u8]>| {
            serde_json::from_slice(&line)
                .map_err(|e| Error::internal(format!("a stored answer is damaged: {e}")))
        };
        let error = self.error.clone().map(Err);
        stream::iter(self.lines.clone().into_iter().map(read).chain(error)).boxed()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// How many lines were dropped.
    pub(super) fn omitted(&self) -> u64 {
        self.omitted
    }

    /// Why the import failed, if it did.
    pub(super) fn error(&self) -> Option<&Error> {
        self.error.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(name: &str) -> AddedOutput {
        let (cid, allocations) = (Some("bafy".to_owned()), vec!["12D3".to_owned()]);
        AddedOutput { name: name.into(), cid, size: 7, allocations, ..AddedOutput::default() }
    }

    #[test]
    fn an_answer_is_the_same_each_time_and_keeps_its_end() {
        pinfold_base::runtime::block_on(async {
            let outputs = vec![Ok(line("a<b")), Ok(line("")), Err(Error::full("no room"))];
            let answer = BufferedResponse::of(stream::iter(outputs.clone()).boxed()).await;
            for _ in 0..2 {
                assert_eq!(answer.lines().collect::<Vec<_>>().await, outputs);
            }
            assert_eq!(answer.omitted(), 0);
            let many = (0..2_000).map(|n| Ok(line(&format!("{n}{}", "x".repeat(1_000)))));
            let answer = BufferedResponse::of(stream::iter(many.chain([Ok(line("root"))])).boxed()).await;
            let kept: Vec<_> = answer.lines().collect().await;
            assert!(answer.bytes <= MAX_ANSWER && answer.bytes > MAX_ANSWER / 2, "{}", answer.bytes);
            assert_eq!(kept.len() as u64 + answer.omitted(), 2_001);
            assert_eq!(kept.last(), Some(&Ok(line("root"))));
        });
    }
}
