//! A notice by e-mail through the owner's mail provider, for boards without `sendmail`.

use super::programs::head;
use super::sending::{Notice, LIMIT};
use crate::accounts::alert_settings::AlertSettings;
use lettre::address::{Address, Envelope};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::{SmtpTransport, Transport as _};
use pinfold_base::error::{Error, Result};
use time::format_description::well_known::Rfc2822;

/// The port at which TLS begins at once, without STARTTLS.
const TLS_PORT: u16 = 465;

pub(super) fn mail(settings: &AlertSettings, notice: &Notice) -> Result<()> {
    submit(settings, notice).map_err(|error| {
        Error::unavailable(format!(
            "the mail server did not take it ({error}): check its name, port, user and password"
        ))
    })
}

fn submit(settings: &AlertSettings, notice: &Notice) -> Result<(), Box<dyn std::error::Error>> {
    let (host, port) = settings.mail_endpoint().ok_or("its name is invalid")?;
    let mut tls = TlsParameters::builder(host.to_owned());
    for root in pinfold_base::tls::system_roots().into_iter().flatten() {
        tls = tls.add_root_certificate(Certificate::from_der(root.to_vec())?);
    }
    let has_login = !settings.mail_password.is_empty();
    let tls = match port {
        TLS_PORT => Tls::Wrapper(tls.build()?),
        _ if has_login => Tls::Required(tls.build()?),
        _ => Tls::Opportunistic(tls.build()?),
    };
    let user = if settings.mail_user.is_empty() { &settings.mail_to } else { &settings.mail_user };
    let mut transport = SmtpTransport::builder_dangerous(host).port(port).tls(tls).timeout(Some(LIMIT));
    if has_login {
        transport = transport.credentials(Credentials::new(user.clone(), settings.mail_password.clone()));
    }
    let to: Address = settings.mail_to.parse()?;
    // Providers accept only the account's own address as the sender.
    let from = user.parse().unwrap_or_else(|_| to.clone());
    let (date, id) = (time::OffsetDateTime::now_utc().format(&Rfc2822)?, pinfold_base::random::id()?);
    let origin = format!("From: pinfold <{from}>\nDate: {date}\nMessage-ID: <{id:016x}@{}>\n", from.domain());
    // Not every server takes eight bits.
    let body = data_encoding::BASE64_MIME.encode(notice.text().as_bytes());
    let message = (origin + &head(&settings.mail_to, notice, "base64")).replace('\n', "\r\n") + &body;
    transport.build().send_raw(&Envelope::new(Some(from), vec![to])?, message.as_bytes())?;
    Ok(())
}
