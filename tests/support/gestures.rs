//! Mouse, touch and keyboard input for the [`Browser`], and emulated screens. The events are trusted
//! (`isTrusted`), like those of a real user.

use super::browser::Browser;
use super::skip;
use serde_json::{json, Value};

pub const PHONE: u32 = 390;
pub const LAPTOP: u32 = 1280;

/// WebDriver's codes for non-printing keys.
pub mod key {
    pub const BACKSPACE: char = '\u{e003}';
    pub const ENTER: char = '\u{e007}';
    pub const SHIFT: char = '\u{e008}';
    pub const CTRL: char = '\u{e009}';
    pub const ESCAPE: char = '\u{e00c}';
    pub const HOME: char = '\u{e011}';
    pub const DOWN: char = '\u{e015}';
    pub const DELETE: char = '\u{e017}';
    pub const F2: char = '\u{e032}';
}

/// The selector of an entry's link or button in the list of files.
pub fn tile(name: &str) -> String {
    format!("#names .name[title={}]", json!(name))
}

impl Browser {
    fn devtools(&self, command: &str, params: Value) {
        self.post("/goog/cdp/execute", &json!({ "cmd": command, "params": params })).expect(command);
    }

    /// Emulates a screen of this width. At [`PHONE`] width it is a touch screen.
    pub fn screen(&self, width: u32) {
        let is_phone = width == PHONE;
        let metrics = json!({ "width": width, "height": 800, "deviceScaleFactor": 1, "mobile": is_phone });
        self.devtools("Emulation.setDeviceMetricsOverride", metrics);
        self.devtools("Emulation.setTouchEmulationEnabled", json!({ "enabled": is_phone }));
    }

    /// The middle of an element, once it is there and nothing covers it.
    fn middle(&self, selector: &str) -> (Value, Value) {
        let point = self.wait(&format!(
            "(() => {{ const found = document.querySelector({}); found.scrollIntoView({{ block: 'nearest' }}); \
             const {{ x, y, width, height }} = found.getBoundingClientRect(), point = [x + width / 2, y + height / 2].map(Math.round); \
             return found.contains(document.elementFromPoint(...point)) && point; }})()",
            json!(selector)
        ));
        (point[0].clone(), point[1].clone())
    }

    fn mouse(&self, kind: &str, button: &str, (x, y): &(Value, Value)) {
        let event = json!({ "type": kind, "button": button, "clickCount": 1, "x": x, "y": y });
        self.devtools("Input.dispatchMouseEvent", event);
    }

    /// Clicks with the `left` or the `right` button.
    pub fn press(&self, button: &str, selector: &str) {
        let point = self.middle(selector);
        ["mousePressed", "mouseReleased"].iter().for_each(|kind| self.mouse(kind, button, &point));
    }

    pub fn drag(&self, from: &str, to: &str) {
        let (from, to) = (self.middle(from), self.middle(to));
        self.mouse("mousePressed", "left", &from);
        // The first move begins the drag, the second enters the target, and the third is over it.
        (0..3).for_each(|_| self.mouse("mouseMoved", "left", &to));
        self.mouse("mouseReleased", "left", &to);
    }

    /// Drops local files or folders on an element.
    pub fn drop_files(&self, paths: &[&str], selector: &str) {
        let (x, y) = self.middle(selector);
        for kind in ["dragEnter", "dragOver", "drop"] {
            let data = json!({ "items": [], "files": paths, "dragOperationsMask": 1 });
            self.devtools("Input.dispatchDragEvent", json!({ "type": kind, "x": x, "y": y, "data": data }));
        }
    }

    /// Rests a finger on an element until a condition holds.
    pub fn touch_until(&self, selector: &str, condition: &str) {
        let (x, y) = self.middle(selector);
        self.devtools(
            "Input.dispatchTouchEvent",
            json!({ "type": "touchStart", "touchPoints": [{ "x": x, "y": y }] }),
        );
        self.wait(condition);
        self.devtools("Input.dispatchTouchEvent", json!({ "type": "touchEnd", "touchPoints": [] }));
    }

    pub fn tap(&self, selector: &str) {
        let (x, y) = self.middle(selector);
        let steps = json!([
            { "type": "pointerMove", "x": x, "y": y }, { "type": "pointerDown", "button": 0 }, { "type": "pointerUp", "button": 0 },
        ]);
        let finger = json!({ "type": "pointer", "id": "finger", "parameters": { "pointerType": "touch" }, "actions": steps });
        self.post("/actions", &json!({ "actions": [finger] })).expect("a tap");
    }

    /// Presses keys together.
    pub fn keys(&self, keys: &[char]) {
        let down = keys.iter().map(|key| json!({ "type": "keyDown", "value": key }));
        let up = keys.iter().rev().map(|key| json!({ "type": "keyUp", "value": key }));
        let actions: Vec<Value> = down.chain(up).collect();
        self.post(
            "/actions",
            &json!({ "actions": [{ "type": "key", "id": "keyboard", "actions": actions }] }),
        )
        .expect("keys");
    }

    /// Limits uploads to `upload` bytes per second. -1 lifts the limit.
    pub fn throttle(&self, upload: i64) {
        self.devtools("Network.enable", json!({}));
        let line =
            json!({ "offline": false, "latency": 0, "downloadThroughput": -1, "uploadThroughput": upload });
        self.devtools("Network.emulateNetworkConditions", line);
    }

    pub fn ignore_certificates(&self) {
        self.devtools("Security.setIgnoreCertificateErrors", json!({ "ignore": true }));
    }

    pub fn save_downloads_in(&self, folder: &str) {
        self.devtools("Page.setDownloadBehavior", json!({ "behavior": "allow", "downloadPath": folder }));
    }

    /// Checks that nothing overflows horizontally, and that axe (`$PINFOLD_TEST_AXE`) finds no violations in
    /// the light and dark themes.
    pub fn inspect(&self, name: &str) {
        let overflows = "return [document.documentElement, ...document.querySelectorAll(':modal')] \
            .some((box) => box.scrollWidth > box.clientWidth)";
        assert_eq!(self.run(overflows), false, "{name} overflows");
        let axe = std::env::var_os("PINFOLD_TEST_AXE").and_then(|path| std::fs::read_to_string(path).ok());
        let Some(axe) = axe else { return skip("$PINFOLD_TEST_AXE does not name axe.min.js") };
        if self.run("return 'axe' in window") == false {
            self.devtools("Runtime.evaluate", json!({ "expression": axe }));
        }
        for scheme in ["dark", "light"] {
            let features = json!([{ "name": "prefers-color-scheme", "value": scheme }]);
            self.devtools("Emulation.setEmulatedMedia", json!({ "features": features }));
            let violations = self.run(
                "return axe.run().then(({ violations }) => violations.map(({ id, nodes }) => `${id}: ${nodes[0].html}`))",
            );
            self.picture(&format!("{name}-{scheme}"));
            assert_eq!(violations, json!([]), "{name}, {scheme}");
        }
    }
}
