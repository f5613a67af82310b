//! An owner's actions on a board, through the APIs that the pages call and in a browser.

use crate::machine::Machine;
use crate::support::browser::Browser;
use crate::{attempt, containing, eventually};
use serde_json::{json, Value};
use std::process::Command;

pub const USER: &str = "ann";
pub const PASSWORD: &str = "sun and sea";

/// Runs curl with a long timeout, because an emulated Pi can take minutes to check a password.
fn curl(url: &str, words: &[&str]) -> Result<String, String> {
    let options = [
        "--silent",
        "--show-error",
        "--fail-with-body",
        "--insecure",
        "--connect-timeout",
        "2",
        "--max-time",
        "600",
    ];
    attempt(Command::new("curl").args(options).args(words).arg(url))
}

fn parsed(text: String) -> Value {
    serde_json::from_str(&text).unwrap_or(Value::Null)
}

impl Machine<'_> {
    /// A request to the set-up page.
    pub fn welcome(&self, path: &str, words: &[&str]) -> Result<String, String> {
        curl(&format!("http://{}{path}", self.address), words)
    }

    pub fn state(&self) -> Result<Value, String> {
        self.welcome("/state", &[]).map(parsed)
    }

    /// A request to the peer, as the first user.
    pub fn api(&self, path: &str, words: &[&str]) -> Result<String, String> {
        curl(
            &format!("https://{}:9094{path}", self.address),
            &[&["--user", &format!("{USER}:{PASSWORD}")], words].concat(),
        )
    }

    pub fn api_json(&self, path: &str) -> Result<Value, String> {
        self.api(path, &[]).map(parsed)
    }

    /// Waits until the value at `pointer` in the peer's JSON response for `path` contains `text`.
    pub fn await_api(&self, path: &str, pointer: &str, text: &str) -> Value {
        eventually(&format!("{path}{pointer}: {text}"), || {
            let all = self.api_json(path)?;
            containing(all.pointer(pointer).unwrap_or(&Value::Null).to_string(), text)
                .map_err(|_| all.to_string())?;
            Ok(all)
        })
    }

    /// Waits until the board shows its set-up page and runs no job.
    pub fn await_new(&self) -> Value {
        eventually("the set-up page", || {
            let state = self.state()?;
            (state["set_up"] == false && state["job"]["state"] != "running")
                .then(|| state.clone())
                .ok_or(state.to_string())
        })
    }

    /// Waits until the board's web page is open and no job is running.
    pub fn await_ready(&self) -> Value {
        eventually("the page", || {
            let state = self.state()?;
            assert_ne!(state["job"]["state"], "failed", "{state}");
            state["page"].as_str().ok_or(state.to_string())?;
            let machine = self.api_json("/machine")?;
            (machine["job"]["state"] != "running").then(|| machine.clone()).ok_or(machine.to_string())
        })
    }

    pub fn ask_to_start(&self) {
        self.welcome("/start", &["--data", &json!({ "name": USER, "password": PASSWORD }).to_string()])
            .expect("accepted");
    }

    /// Starts a new cluster.
    pub fn set_up(&self) {
        self.await_new();
        self.ask_to_start();
        self.await_ready();
    }

    pub fn act(&self, action: &str, values: &Value) {
        self.api(&format!("/machine/{action}"), &["--data", &values.to_string()]).expect("accepted");
    }

    pub fn invitation(&self) -> String {
        let invited =
            parsed(self.api("/invitations?token=true", &["--request", "POST"]).expect("an invitation"));
        invited["token"].as_str().expect("a token").into()
    }

    pub fn write(&self, name: &str, text: &str) -> Result<String, String> {
        self.write_with(name, text, &[])
    }

    /// Writes a file through the network drive, with extra options for curl.
    pub fn write_with(&self, name: &str, text: &str, options: &[&str]) -> Result<String, String> {
        self.api(&format!("/dav/{name}"), &[&["--request", "PUT", "--data-binary", text], options].concat())
    }

    pub fn await_file(&self, name: &str, text: &str) {
        assert_eq!(eventually(name, || self.api(&format!("/files/{name}"), &[])), text, "{name}");
    }

    pub fn await_says(&self, text: &str) -> String {
        eventually("pinfold-says.txt", || containing(self.read("pinfold-says.txt")?, text))
    }
}

pub fn browser() -> Browser {
    let browser = Browser::open().expect("a browser");
    browser.resize(420, 1_100);
    browser
}

pub fn shows(browser: &Browser, text: &str) {
    eventually(text, || containing(browser.wait("document.body.innerText").to_string(), text));
}

/// Dismisses the browser's certificate warning and signs in.
pub fn sign_in(browser: &Browser) {
    shows(browser, "ERR_CERT_AUTHORITY_INVALID");
    browser.run("document.getElementById('proceed-link').click()");
    browser.sign_in(USER, PASSWORD);
    shows(browser, "Upload");
}

/// Waits for a dialog, takes a screenshot and clicks `answer`.
pub fn agree(browser: &Browser, picture: &str, answer: &str) {
    browser.wait("document.querySelector(':modal') !== null");
    browser.picture(picture);
    browser.click(answer);
}
