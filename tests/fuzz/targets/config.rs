//! Fuzzes the files in a peer's folder: service.json of any version, identity.json, swarm.key and peerstore.

use super::{Config, Env, Identity, PeerFolder, PlannedUpgrade, SwarmKey};
use testkit::fuzz::folder;

/// Parses arbitrary text as service.json. A valid configuration must round-trip with the same meaning and
/// stable text. Upgrading an old one must keep its meaning and leave nothing to upgrade.
pub fn config(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    let env = Env::empty();
    let Ok((config, _)) = Config::parse("service.json", &text, &env) else { return };
    let written = config.to_text().expect("a configuration is text");
    let (again, _) = Config::parse("service.json", &written, &env).expect("what was written can be read");
    assert!(again.means(&config), "it means something else now:\n{written}");
    assert_eq!(again.to_text().expect("text"), written, "written again it is another file");
    let _ = (config.check_exposure(false), config.check_exposure(true), format!("{config:?}"));

    let base = folder("config");
    let here = PeerFolder::new(&base);
    std::fs::write(here.service_json(), text.as_bytes()).expect("written");
    match PlannedUpgrade::plan(&here) {
        Ok(plan) => {
            if plan.is_needed() {
                plan.apply(&here).expect("what was planned can be done");
                let (upgraded, _) = Config::load(&here, &env).expect("it loads");
                assert!(upgraded.means(&config), "upgrading has changed what it means");
                assert!(
                    !PlannedUpgrade::plan(&here).expect("once more").is_needed(),
                    "done twice it is not done"
                );
            }
        }
        // The file may contain an invalid identity, which is a user error and not an internal one.
        Err(error) => assert_ne!(error.kind(), pinfold_base::Kind::Internal, "{error}"),
    }
    let _ = std::fs::remove_dir_all(&base);
}

/// Parses arbitrary text as identity.json, a private key, swarm.key and peerstore.
pub fn identity(data: &[u8]) {
    let text = String::from_utf8_lossy(data);
    if let Some(key) = SwarmKey::parse(text.as_bytes()) {
        assert_eq!(SwarmKey::parse(key.to_text().as_bytes()), Some(key));
    }
    let base = folder("identity");
    let here = PeerFolder::new(&base);
    std::fs::write(here.identity_json(), text.as_bytes()).expect("written");
    match Identity::load(&here, None, &Env::empty()) {
        Ok((identity, _)) => {
            std::fs::remove_file(here.identity_json()).expect("moved away");
            identity.save_new(&here).expect("saved");
            let (again, _) = Identity::load(&here, None, &Env::empty()).expect("what was saved can be read");
            assert_eq!(again.peer_id(), identity.peer_id());
        }
        Err(error) => assert!(!error.message().is_empty()),
    }
    std::fs::write(here.peerstore(), text.as_bytes()).expect("written");
    if let Ok((addresses, _)) = here.read_peerstore() {
        here.write_peerstore(&addresses).expect("written");
        let (again, warnings) = here.read_peerstore().expect("read again");
        assert_eq!(again, addresses);
        assert!(warnings.is_empty(), "{warnings:?}");
    }
    let _ = std::fs::remove_dir_all(&base);
}
