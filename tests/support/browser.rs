//! A headless Chromium, driven through WebDriver. Needs `chromedriver` (Debian: chromium-driver).

use super::cluster::{free_port, is_root, PATIENCE};
use super::gestures::{LAPTOP, PHONE};
use super::{deadline, skip, wait_for};
use serde_json::{json, Value};
use std::process::{Child, Command, Stdio};

/// The JSON key that holds an element reference in WebDriver.
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";

/// One window.
pub struct Browser {
    driver: Child,
    session: String,
    agent: ureq::Agent,
    _profile: tempfile::TempDir,
}

impl Browser {
    /// Opens a browser. Returns `None` and skips the test if there is no driver.
    pub fn open() -> Option<Browser> {
        Browser::open_with(|_| {})
    }

    /// Like [`Browser::open`], but `change` can adjust the driver's command, such as its environment.
    pub fn open_with(change: impl FnOnce(&mut Command)) -> Option<Browser> {
        Browser::launch(change, &[])
    }

    pub(super) fn launch(change: impl FnOnce(&mut Command), flags: &[&str]) -> Option<Browser> {
        let (port, mut driver) = (free_port(), Command::new("chromedriver"));
        change(&mut driver);
        let driver = driver.arg(format!("--port={port}")).stdout(Stdio::null()).spawn();
        let Ok(driver) = driver else {
            skip("`chromedriver` is not installed");
            return None;
        };
        let agent: ureq::Agent = ureq::Agent::config_builder()
            .timeout_global(Some(PATIENCE))
            .http_status_as_error(false)
            .build()
            .into();
        let profile = tempfile::tempdir().expect("a folder");
        let base = format!("http://127.0.0.1:{port}/session");
        let mut browser = Browser { driver, session: base.clone(), agent, _profile: profile };
        let mut args = vec![
            "--headless".to_owned(),
            "--disable-gpu".to_owned(),
            "--disable-quic".to_owned(),
            "--no-first-run".to_owned(),
            "--disable-background-networking".to_owned(),
            "--disable-component-update".to_owned(),
            "--disable-sync".to_owned(),
            format!("--user-data-dir={}", browser._profile.path().display()),
        ];
        args.extend(flags.iter().map(ToString::to_string));
        // Chromium refuses to run as root with its sandbox enabled.
        if is_root() {
            args.push("--no-sandbox".to_owned());
        }
        let wanted = json!({ "capabilities": { "alwaysMatch": { "goog:chromeOptions": { "args": args } } } });
        let opened = wait_for("a browser", PATIENCE, || browser.post("", &wanted));
        browser.session = format!("{base}/{}", opened["sessionId"].as_str().expect("a session"));
        Some(browser)
    }

    pub(super) fn post(&self, path: &str, body: &Value) -> Result<Value, String> {
        let answer = self.agent.post(format!("{}{path}", self.session)).send_json(body);
        let text =
            answer.and_then(|mut answer| answer.body_mut().read_to_string()).map_err(
                |error| match error {
                    ureq::Error::Timeout(_) => deadline::message(format!("the browser: {error}")),
                    _ => error.to_string(),
                },
            )?;
        let value: Value = serde_json::from_str(&text).map_err(|e| format!("{e}: {text}"))?;
        match value["value"].get("error") {
            None => Ok(value["value"].clone()),
            Some(_) => Err(text),
        }
    }

    pub fn visit(&self, url: &str) {
        self.post("/url", &json!({ "url": url })).expect("a page");
    }

    /// Runs JavaScript and returns its result.
    pub fn run(&self, script: &str) -> Value {
        self.post("/execute/sync", &json!({ "script": script, "args": [] })).expect(script)
    }

    /// Waits until a JavaScript expression yields something other than `null` or `false`.
    pub fn wait(&self, script: &str) -> Value {
        // A script fails while the page is reloading.
        let tried = |script: &str| {
            self.post("/execute/sync", &json!({ "script": format!("return {script}"), "args": [] }))
        };
        wait_for(script, PATIENCE, || match tried(script)? {
            Value::Null | Value::Bool(false) => Err(tried("document.body.innerText")?.to_string()),
            value => Ok(value),
        })
    }

    /// Waits until an element shows these words.
    pub fn shows(&self, selector: &str, words: &str) {
        self.wait(&format!(
            "document.querySelector({}).innerText.includes({})",
            json!(selector),
            json!(words)
        ));
    }

    /// Sets fields of the open form by their names. A check box is checked by any text.
    pub fn fill(&self, values: &[(&str, &str)]) {
        for (name, value) in values {
            self.wait(&format!(
                "Object.assign(document.querySelector(':modal [name={name}]'), {{ value: {0}, checked: {0} }}) \
                 .dispatchEvent(new Event('change', {{ bubbles: true }}))",
                json!(value)
            ));
        }
    }

    /// Runs [`Browser::inspect`] at phone and laptop widths.
    pub fn inspect_widths(&self, name: &str) {
        for width in [PHONE, LAPTOP] {
            self.screen(width);
            self.inspect(&format!("{name}-{width}"));
        }
    }

    /// Clicks the first visible button or link with this text or ARIA label. If a dialog is open, only its
    /// buttons count.
    pub fn click(&self, text: &str) {
        if ["Pins", "Public", "People"].contains(&text) {
            self.wait("document.getElementById('places').checkVisibility()");
            self.run("const more = document.querySelector('#places .dots'); if (more?.checkVisibility()) more.click()");
        }
        self.wait(&format!(
            "(() => {{ const found = [...document.querySelectorAll(document.querySelector(':modal') ? ':modal button' : 'button, a')].find((b) => \
             b.checkVisibility({{ visibilityProperty: true }}) && [b.textContent, b.ariaLabel] \
             .includes({})); found?.click(); return Boolean(found); }})()",
            json!(text)
        ));
    }

    /// Saves a screenshot in the folder `$PINFOLD_PICTURES`, if that is set, for manual review.
    pub fn picture(&self, name: &str) {
        let Some(folder) = std::env::var_os("PINFOLD_PICTURES") else { return };
        let file = std::path::Path::new(&folder).join(format!("{name}.png"));
        std::fs::write(file, self.screenshot()).expect("written");
    }

    /// A picture of the window as PNG.
    pub fn screenshot(&self) -> Vec<u8> {
        let answer = self.agent.get(format!("{}/screenshot", self.session)).call();
        let text = answer.expect("an answer").body_mut().read_to_string().expect("text");
        let value: Value = serde_json::from_str(&text).expect("JSON");
        data_encoding::BASE64.decode(value["value"].as_str().expect("a picture").as_bytes()).expect("base64")
    }

    /// Fills in the page's sign-in form and sends it.
    pub fn sign_in(&self, name: &str, password: &str) {
        self.wait("!document.getElementById('entry').hidden");
        self.run("document.querySelector('#entry form').reset()");
        self.choose("#entry [name=username]", name);
        self.choose("#entry [name=password]", &format!("{password}\n"));
    }

    pub fn resize(&self, width: u32, height: u32) {
        self.post("/window/rect", &json!({ "width": width, "height": height })).expect("resized");
    }

    /// Chooses a file in an input, or types into it.
    pub fn choose(&self, selector: &str, file: &str) {
        // A dialog may open only after a request.
        self.wait(&format!("document.querySelector({}) !== null", json!(selector)));
        let found =
            self.post("/element", &json!({ "using": "css selector", "value": selector })).expect("an input");
        let element = found[ELEMENT].as_str().expect("an element");
        self.post(&format!("/element/{element}/value"), &json!({ "text": file })).expect("chosen");
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        let _ = self.agent.delete(&self.session).call();
        let _ = self.driver.kill();
        let _ = self.driver.wait();
    }
}
