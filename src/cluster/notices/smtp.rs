//! A notice by e-mail through the owner's mail provider, for boards without `sendmail`.

use super::sending::{Notice, LIMIT};
use crate::accounts::alert_settings::AlertSettings;
use lettre::address::Address;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Certificate, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{SmtpTransport, Transport as _};
use pinfold_base::error::{Error, Result};

/// The port at which TLS begins at once, without STARTTLS.
const TLS_PORT: u16 = 465;

pub(super) fn mail(settings: &AlertSettings, notice: &Notice) -> Result<()> {
    submit(settings, notice).map_err(|error| {
        Error::unavailable(format!(
            "the mail server did not accept the message ({error}): check its name, port, user and password"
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
        // Such a server may get the mail without TLS, so an unverified certificate loses nothing (RFC 7435).
        _ => Tls::Opportunistic(
            tls.dangerous_accept_invalid_certs(true).dangerous_accept_invalid_hostnames(true).build()?,
        ),
    };
    let user = if settings.mail_user.is_empty() { &settings.mail_to } else { &settings.mail_user };
    let greeting = ClientId::Domain(qualified(&rustix::system::uname().nodename().to_string_lossy()));
    let mut transport =
        SmtpTransport::builder_dangerous(host).port(port).tls(tls).hello_name(greeting).timeout(Some(LIMIT));
    if has_login {
        transport = transport.credentials(Credentials::new(user.clone(), settings.mail_password.clone()));
    }
    let to: Address = settings.mail_to.parse()?;
    // Providers accept only the account's own address as the sender.
    let from = user.parse().unwrap_or_else(|_| to.clone());
    transport.build().send(&super::mail::message(from, to, notice)?)?;
    Ok(())
}

/// This machine's name for `EHLO`. Servers refuse a name without a domain, and generic ones such as
/// `localhost`.
fn qualified(host_name: &str) -> String {
    let is_label = |label: &str| {
        let is_plain = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_plain && (1..64).contains(&label.len()) && label.trim_matches('-') == label && label != "localhost"
    };
    match host_name {
        _ if !host_name.split('.').all(is_label) => "pinfold.local".into(),
        _ if host_name.contains('.') => host_name.into(),
        _ => format!("{host_name}.local"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_greeting_is_always_a_domain_name() {
        assert_eq!(["attic", "attic.example.org"].map(qualified), ["attic.local", "attic.example.org"]);
        for odd in ["", "localhost", "localhost.localdomain", "my_pi", "(none)", "a\r\nRSET"] {
            assert_eq!(qualified(odd), "pinfold.local");
        }
    }
}
