//! `/alerts`: configuring and testing alert delivery.

use super::{form, no_content, Rest, RestCall};
use crate::http::Response;
use pinfold_base::error::Result;

impl Rest {
    pub(super) async fn set_alerts(&self, mut call: RestCall) -> Result<Response> {
        let settings =
            form(&mut call, r#"{"ntfy": "https://ntfy.sh/TOPIC", "mail_to": "ann@example.org"}"#).await?;
        self.cluster.accounts().set_alert_settings(&call.principal, settings).await?;
        Ok(no_content())
    }

    pub(super) async fn test_alert(&self, call: &RestCall) -> Result<Response> {
        let message = call.query.get("message").unwrap_or_default().to_owned();
        self.listeners()?.control.test_alert(message).await?;
        Ok(no_content())
    }
}
