//! Where the cluster's alerts go. Each board's service.json may name further recipients.

use super::users::AccountService;
use crate::{AuditLog, Principal};
use pinfold_base::error::{Error, Result};
use pinfold_base::runtime::boxed;
use pinfold_state::{AlertSecret, Command};
use serde::{Deserialize, Serialize};
use ureq::http::Uri;

/// The suffix of a masked secret. A masked value that is sent back unchanged keeps the stored secret.
const HIDDEN: &str = "…";
const SUBMISSION_PORT: u16 = 587;

/// The body of `/alerts`, and the secret in the vault. An empty field is off.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AlertSettings {
    pub ntfy: String,
    pub webhook: String,
    pub mail_to: String,
    /// `HOST` or `HOST:PORT`. Without one, mail goes through the board's `sendmail`.
    pub mail_server: String,
    pub mail_user: String,
    pub mail_password: String,
}

/// The salt keeps a witness, which has the fingerprint, from testing guesses of the password.
#[derive(Serialize, Deserialize)]
struct SaltedSettings {
    salt: [u8; 16],
    settings: AlertSettings,
}

fn origin_of(url: &str) -> Option<String> {
    let url: Uri = url.parse().ok()?;
    let scheme = url.scheme_str().filter(|scheme| matches!(*scheme, "http" | "https"))?;
    Some(format!("{scheme}://{}", url.host()?))
}

impl AlertSettings {
    /// A copy without the secrets that would let somebody else send or read alerts.
    #[must_use]
    pub fn masked(&self) -> AlertSettings {
        let mask = |url| origin_of(url).map(|origin| format!("{origin}/{HIDDEN}")).unwrap_or_default();
        let mail_password = if self.mail_password.is_empty() { "" } else { HIDDEN }.to_owned();
        AlertSettings { ntfy: mask(&self.ntfy), webhook: mask(&self.webhook), mail_password, ..self.clone() }
    }

    /// Puts back the secrets that are still masked.
    fn unmasked(mut self, old: AlertSettings) -> Result<AlertSettings> {
        let masked = old.masked();
        if self.ntfy == masked.ntfy {
            self.ntfy = old.ntfy;
        }
        if self.webhook == masked.webhook {
            self.webhook = old.webhook;
        }
        if self.mail_to.is_empty() {
            return Ok(AlertSettings { ntfy: self.ntfy, webhook: self.webhook, ..AlertSettings::default() });
        }
        if self.mail_password == HIDDEN {
            // Otherwise one admin could have another's password sent to a server of their own.
            if self.mail_server != old.mail_server {
                return Err(Error::invalid("the mail server has changed: enter its password again"));
            }
            self.mail_password = old.mail_password;
        }
        Ok(self)
    }

    fn check(&self) -> Result<()> {
        for (name, url, example) in
            [("ntfy topic", &self.ntfy, "ntfy.sh/TOPIC"), ("webhook", &self.webhook, "example.org/hook")]
        {
            if !url.is_empty() && (origin_of(url).is_none() || url.contains(HIDDEN)) {
                return Err(Error::invalid(format!(
                    "the {name} is not a complete web address: write it like https://{example}"
                )));
            }
        }
        if !self.mail_to.is_empty() && self.mail_to.parse::<lettre::Address>().is_err() {
            return Err(Error::invalid(format!(
                "{:?} is not an e-mail address: give one, like ann@example.org",
                self.mail_to
            )));
        }
        if !self.mail_server.is_empty() && self.mail_endpoint().is_none() {
            return Err(Error::invalid(format!(
                "{:?} is not a mail server: write it like smtp.example.org:587",
                self.mail_server
            )));
        }
        Ok(())
    }

    pub(crate) fn mail_endpoint(&self) -> Option<(&str, u16)> {
        let (host, port) = match self.mail_server.rsplit_once(':') {
            Some((host, port)) => (host, port.parse().ok()?),
            None => (self.mail_server.as_str(), SUBMISSION_PORT),
        };
        let is_name = !host.is_empty()
            && host.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte));
        is_name.then_some((host, port))
    }
}

impl AccountService {
    /// `None` if the cluster sends no alerts, and on a witness.
    pub(crate) fn alert_settings(&self) -> Result<Option<AlertSettings>> {
        let wanted = AlertSecret::read(&*self.local.state)?.filter(|_| !self.local.is_witness());
        let Some(wanted) = wanted else { return Ok(None) };
        let secret = self.local.accounts().vault.get(&wanted);
        let salted = secret.and_then(|secret| serde_json::from_str::<SaltedSettings>(&secret).ok());
        salted.map(|salted| Some(salted.settings)).ok_or_else(|| {
            Error::unavailable("the alert settings have not reached this board yet: start the other boards, or enter them again")
        })
    }

    pub fn masked_alert_settings(&self, by: &Principal) -> Result<AlertSettings> {
        by.check_admin("see where alerts go")?;
        Ok(self.alert_settings()?.unwrap_or_default().masked())
    }

    #[boxed]
    pub async fn set_alert_settings(&self, by: &Principal, new: AlertSettings) -> Result<()> {
        by.check_admin("change where alerts go")?;
        let settings = new.unmasked(self.alert_settings().ok().flatten().unwrap_or_default())?;
        settings.check()?;
        if settings == AlertSettings::default() {
            self.secrets.commit_and_spread(Command::Alerts(AlertSecret(None))).await?;
        } else {
            let salted = SaltedSettings { salt: pinfold_base::random::bytes()?, settings };
            let secret =
                serde_json::to_string(&salted).map_err(|error| Error::internal(error.to_string()))?;
            let command = Command::Alerts(AlertSecret(Some(pinfold_peer::accounts::fingerprint(&secret))));
            self.secrets.commit_secret(secret, command).await?;
        }
        AuditLog::of(&self.local).record(by, "changed where alerts go").await;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> AlertSettings {
        AlertSettings {
            ntfy: "https://ann:hush@example.org/hush".into(),
            mail_to: "ann@example.org".into(),
            mail_server: "smtp.example.org".into(),
            mail_password: "hush".into(),
            ..AlertSettings::default()
        }
    }

    #[test]
    fn a_masked_secret_is_kept_but_goes_to_no_other_server() {
        let masked = settings().masked();
        assert!(!serde_json::to_string(&masked).unwrap().contains("hush"));
        assert!(masked.clone().unmasked(settings()) == Ok(settings()));
        assert!(AlertSettings { mail_server: "eve.example.org".into(), ..masked }
            .unmasked(settings())
            .is_err());
    }

    #[test]
    fn what_cannot_work_is_refused() {
        assert_eq!(settings().check(), Ok(()));
        for wrong in [
            AlertSettings { ntfy: "topic".into(), ..settings() },
            AlertSettings { webhook: "https://example.com/…".into(), ..settings() },
            AlertSettings { mail_to: "ann@example.org\r\nBcc: eve@example.org".into(), ..settings() },
            AlertSettings { mail_server: "smtp://example.org".into(), ..settings() },
        ] {
            assert!(wrong.check().is_err());
        }
    }
}
