//! The delivery channels: a program, e-mail and webhooks. Each has a time limit, and none uses a shell.

use super::{programs, smtp, webhook};
use crate::accounts::alert_settings::AlertSettings;
use crate::ProblemKind;
use pinfold_base::advice::own;
use pinfold_base::clock::Timestamp;
use pinfold_base::error::{Error, Result};
use pinfold_config::{NotificationsSection, WebhookFormat};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The time limit for one channel.
pub(super) const LIMIT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum NoticeState {
    Begun,
    Over,
}

/// A message for a person. Its JSON, plus the fields from `chat`, is the body of a webhook.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Notice {
    /// What it is about; `null` when it is only a test.
    pub event: Option<ProblemKind>,
    pub state: NoticeState,
    /// The affected board; empty if it concerns the whole cluster.
    pub board: String,
    pub message: String,
    /// The command that helps, or shows more.
    pub command: String,
    /// When the notice was created.
    pub time: Timestamp,
}

impl Notice {
    pub(super) fn new(
        concern: ProblemKind,
        state: NoticeState,
        board: String,
        message: String,
        command: String,
    ) -> Notice {
        Notice { event: Some(concern), state, board, message, command, time: Timestamp::now() }
    }

    /// A notice for testing delivery.
    #[must_use]
    pub fn test(message: String) -> Notice {
        Notice {
            event: None,
            state: NoticeState::Begun,
            board: String::new(),
            message,
            command: own("overview"),
            time: Timestamp::now(),
        }
    }

    /// The notice as plain text. Names are untrusted, so line breaks and other control characters are
    /// replaced.
    pub(super) fn text(&self) -> String {
        let plain = |text: &str| text.replace(char::is_control, " ");
        format!("{}\n{}\n", plain(&self.message), plain(&self.command))
    }
}

/// The result of sending a notice.
#[derive(Debug, Default)]
pub struct Delivery {
    /// Whether at least one channel accepted it.
    pub told: bool,
    /// The channels that failed, each as `KEY: ERROR`.
    pub failed: Vec<String>,
    /// The delay that a webhook asked for with `Retry-After`.
    pub wait: Option<Duration>,
}

impl Delivery {
    fn note(&mut self, key: &str, result: Result<()>) {
        match result {
            Ok(()) => self.told = true,
            Err(error) => self.failed.push(format!("{key}: {error}")),
        }
    }

    fn post(&mut self, key: &str, url: &str, format: WebhookFormat, notice: &Notice) {
        if !url.is_empty() {
            let (result, wait) = webhook::post(url, format, notice);
            self.note(key, result);
            self.wait = self.wait.max(wait);
        }
    }

    /// Fails, with every channel's error, if none accepted the notice. A partial failure is only logged.
    pub fn into_result(self) -> Result<()> {
        let failed = self.failed.join("; ");
        if !self.told {
            return Err(Error::unavailable(failed));
        }
        if !failed.is_empty() {
            log::warn!(target: "notices", "{failed}");
        }
        Ok(())
    }
}

/// Where notices go.
#[derive(Clone, PartialEq)]
pub(super) enum Destinations {
    /// Those of this board's service.json.
    Board(NotificationsSection),
    Cluster(AlertSettings),
}

/// Whoever set this up on the page is better served by a mail server than by advice on `sendmail`.
fn without_mail_server(cause: Error) -> Error {
    log::warn!(target: "notices", "cannot send e-mail without a mail server: {cause}");
    Error::unavailable("no mail server is set, and this board cannot send mail itself: enter your provider's in the alert settings")
}

impl Destinations {
    /// Sends a notice on every configured channel. Blocks.
    pub(super) fn send(&self, notice: &Notice) -> Delivery {
        let mut delivery = Delivery::default();
        match self {
            Destinations::Board(section) => {
                for (key, result) in programs::run_programs(section, notice) {
                    delivery.note(&key, result);
                }
                // Last, because it can be slow.
                delivery.post("notifications.webhook", &section.webhook.0, section.webhook_format, notice);
            }
            Destinations::Cluster(settings) => {
                if settings.mail_server.is_empty() {
                    let section =
                        NotificationsSection { mail_to: settings.mail_to.clone(), ..Default::default() };
                    for (_, result) in programs::run_programs(&section, notice) {
                        delivery.note("e-mail", result.map_err(without_mail_server));
                    }
                } else {
                    delivery.note("e-mail", smtp::mail(settings, notice));
                }
                delivery.post("ntfy", &settings.ntfy, WebhookFormat::Ntfy, notice);
                delivery.post("webhook", &settings.webhook, WebhookFormat::Json, notice);
            }
        }
        delivery
    }
}
