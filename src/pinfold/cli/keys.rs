//! `key export`.

use super::commands::KeyExport;
use super::ctl::Ctl;
use data_encoding::BASE64;
use hyper::Method;
use pinfold_base::durable::write_new_private;
use pinfold_base::input::percent;
use pinfold_base::log::plain;
use pinfold_client::failure::{Failure, Outcome};
use pinfold_client::output::Encoding;
use serde::Deserialize;
use serde_json::json;
use std::path::Path;

#[derive(Deserialize)]
struct ExportedKey {
    id: String,
    key: String,
}

impl Ctl<'_> {
    pub(super) fn key_export(&mut self, args: &KeyExport) -> Outcome {
        let file = args.output.clone().unwrap_or_else(|| format!("{}.key", args.name.replace('/', "_")));
        let route = format!("/keys/{}/export", percent::encode(args.name.as_bytes()));
        let (ExportedKey { id, key }, _) = self.client.ask(&Method::POST, &route)?;
        let key = BASE64
            .decode(key.as_bytes())
            .map_err(|error| Failure::Transport(format!("unexpected answer to POST {route}: {error}")))?;
        write_new_private(Path::new(&file), &key)?;
        match self.out.encoding {
            Encoding::Json => self.out.json(&json!({ "id": id, "file": file })),
            Encoding::Text => self.out.text(&format!(
                "saved the key of /ipns/{} as {}; keep it secret\n",
                plain(&id),
                plain(&file)
            )),
        }
    }
}
