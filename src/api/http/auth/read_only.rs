//! Read-only users (`read_only_users`). Each route declares whether they may call it
//! ([`RouteAccess`](crate::http::access_control::RouteAccess)).

use pinfold_base::error::{Error, Result};
use pinfold_config::RestApiConfig;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maps each read-only user to the configuration section that lists them.
#[derive(Clone, Debug, Default)]
pub struct ReadOnly(Arc<BTreeMap<String, &'static str>>);

impl ReadOnly {
    /// The REST API's read-only users. They are read-only in every other API too.
    pub fn of(api: Option<&RestApiConfig>) -> ReadOnly {
        ReadOnly::default().and("api.restapi", api.map_or(&[], |api| &api.read_only_users))
    }

    /// Adds the read-only users of another section.
    pub(crate) fn and(&self, section: &'static str, users: &[String]) -> ReadOnly {
        let mut all = BTreeMap::clone(&self.0);
        all.extend(users.iter().map(|user| (user.clone(), section)));
        ReadOnly(Arc::new(all))
    }

    /// Fails if `user` is read-only.
    pub(crate) fn judge(&self, user: &str) -> Result<()> {
        let Some(section) = self.0.get(user) else { return Ok(()) };
        Err(Error::new(
            pinfold_base::Kind::Forbidden,
            format!(
                "the user \"{user}\" may only read: use another user, or remove the name from \
                 {section}.read_only_users"
            ),
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_user_and_the_key() {
        let names = ["kid".to_owned()];
        let readers = ReadOnly::default().and("api.restapi", &names).and("api.pinsvcapi", &["tv".to_owned()]);
        for (user, key) in [("kid", "api.restapi.read_only_users"), ("tv", "api.pinsvcapi.read_only_users")] {
            let error = readers.judge(user).expect_err("refused");
            assert_eq!(error.kind(), pinfold_base::Kind::Forbidden);
            assert!(
                error.message().contains(&format!("\"{user}\"")) && error.message().contains(key),
                "{error}"
            );
        }
        readers.judge("ann").expect("no reader");
    }
}
