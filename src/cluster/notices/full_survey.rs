//! A background survey of all pins, for clusters too large for the interactive survey's time limit.

use crate::ContentHealth;
use futures::FutureExt as _;
use pinfold_base::error::Result;
use pinfold_base::runtime;
use std::future::Future;
use std::time::Instant;

/// The boards rest this many times as long as a survey took.
const REST_FACTOR: u32 = 10;

/// Dropping it cancels the survey.
#[derive(Default)]
pub(super) struct FullSurvey {
    /// Yields the result, and when the next survey may begin.
    running: Option<smol::Task<(Result<ContentHealth>, Instant)>>,
    not_before: Option<Instant>,
}

impl FullSurvey {
    /// The result of a survey that has just ended, if it is complete. Otherwise begins `survey` when that is
    /// due.
    pub(super) fn poll(
        &mut self,
        survey: impl Future<Output = Result<ContentHealth>> + Send + 'static,
    ) -> Option<ContentHealth> {
        if let Some(task) = &mut self.running {
            let (result, next) = task.now_or_never()?;
            *self = FullSurvey { running: None, not_before: Some(next) };
            let result = result
                .inspect_err(|error| log::debug!(target: "notices", "cannot check the content: {error}"));
            return result.ok().filter(|health| health.complete);
        }
        let began = Instant::now();
        if self.not_before.is_none_or(|due| due <= began) {
            self.running = Some(runtime::spawn(
                survey.map(move |result| (result, Instant::now() + began.elapsed() * REST_FACTOR)),
            ));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn one_survey_runs_at_a_time_and_the_boards_rest_after_it() {
        let survey = |pins| async move {
            runtime::sleep(Duration::from_millis(20)).await;
            Ok(ContentHealth { pins, complete: true, ..ContentHealth::default() })
        };
        let (mut full, began) = (FullSurvey::default(), Instant::now());
        let mut results = (0..).filter_map(|round| {
            testkit::assert_in_time!(began.elapsed() < Duration::from_secs(60));
            std::thread::sleep(Duration::from_millis(2));
            full.poll(survey(round))
        });
        assert_eq!(results.next().map(|health| health.pins), Some(0));
        results.next();
        assert!(began.elapsed() >= Duration::from_millis(20) * REST_FACTOR);
    }
}
