//! A headless Chromium, told what to do over its DevTools protocol.

use std::{
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
    sync::Arc,
};

use longspan_tests::{process::Process, websocket::WebSocket, within};
use serde_json::{Value, json};
use tempfile::TempDir;

/// A browser, for one page or more.
pub struct Browser {
    devtools: String,
    _process: Process,
    _profile: TempDir,
}

impl Browser {
    pub async fn start() -> Arc<Browser> {
        let profile = tempfile::tempdir().expect("a temporary directory");
        let mut command = Command::new("chromium");
        command
            .args([
                "--headless",
                "--no-sandbox",
                "--disable-gpu",
                "--disable-quic",
                "--no-first-run",
                "--mute-audio",
            ])
            .args([
                "--disable-background-networking",
                "--disable-component-update",
                "--disable-sync",
            ])
            // The address bar's own pages take seconds of processor time for each window.
            .arg("--disable-features=WebUIOmniboxPopup,WebUIOmniboxAimPopup")
            // A camera with a test picture, a microphone that beeps, and no questions about them.
            .args([
                "--use-fake-device-for-media-stream=fps=5",
                "--use-fake-ui-for-media-stream",
                "--allow-loopback-in-peer-connection",
            ])
            .args(["--disable-dev-shm-usage", "--remote-debugging-port=0"])
            .arg(format!("--user-data-dir={}", profile.path().display()))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());
        let mut browser = Process::spawn("chromium", &mut command);
        let mut stderr = BufReader::new(browser.child().stderr.take().expect("piped"));
        let devtools = tokio::task::spawn_blocking(move || {
            let mut line = String::new();
            while stderr.read_line(&mut line).is_ok_and(|n| n > 0) {
                if let Some((_, url)) = line.split_once("DevTools listening on ") {
                    let url = url.trim().to_owned();
                    // Keep reading, or a full pipe would stop the browser.
                    std::thread::spawn(move || stderr.read_to_end(&mut Vec::new()));
                    return url;
                }
                line.clear();
            }
            panic!("chromium ended without naming its DevTools address");
        })
        .await
        .expect("the address");
        Arc::new(Browser {
            devtools,
            _process: browser,
            _profile: profile,
        })
    }
}

/// One page, in a window of its own.
pub struct Page {
    socket: WebSocket,
    session: String,
    next: u64,
    _browser: Arc<Browser>,
}

impl Page {
    /// Starts a browser and opens `url`.
    pub async fn open(url: &str) -> Page {
        Page::open_in(&Browser::start().await, url, [1_280, 800]).await
    }

    /// Opens `url` in a window of this width and height.
    pub async fn open_in(browser: &Arc<Browser>, url: &str, [width, height]: [u32; 2]) -> Page {
        let socket = WebSocket::connect(&browser.devtools, &[])
            .await
            .expect("DevTools answers");
        let mut page = Page {
            socket,
            session: String::new(),
            next: 0,
            _browser: browser.clone(),
        };
        let target = page
            .call(
                "Target.createTarget",
                json!({ "url": url, "newWindow": true, "width": width, "height": height }),
            )
            .await;
        let attached = page
            .call(
                "Target.attachToTarget",
                json!({ "targetId": target["targetId"], "flatten": true }),
            )
            .await;
        page.session = attached["sessionId"]
            .as_str()
            .expect("a session")
            .to_owned();
        page
    }

    /// Opens another address, or the same anew.
    pub async fn load(&mut self, url: &str) {
        self.call("Page.navigate", json!({ "url": url })).await;
    }

    /// Its address. Unlike [`eval`](Page::eval) this works while another one is opened.
    pub async fn address(&mut self) -> String {
        let answer = self.call("Target.getTargetInfo", json!({})).await;
        let url = answer["targetInfo"]["url"].as_str();
        url.expect("an address").to_owned()
    }

    /// Evaluates an expression in the page.
    pub async fn eval(&mut self, expression: &str) -> Value {
        let params =
            json!({ "expression": expression, "returnByValue": true, "awaitPromise": true });
        let answer = self.call("Runtime.evaluate", params).await;
        assert!(
            answer["exceptionDetails"].is_null(),
            "{expression}: {}",
            answer["exceptionDetails"]
        );
        answer["result"]["value"].clone()
    }

    /// A PNG of what is seen, in base64.
    pub async fn screenshot(&mut self) -> String {
        let answer = self
            .call("Page.captureScreenshot", json!({ "format": "png" }))
            .await;
        answer["data"].as_str().expect("a picture").to_owned()
    }

    pub async fn call(&mut self, method: &str, params: Value) -> Value {
        self.next += 1;
        let id = self.next;
        let mut message = json!({ "id": id, "method": method, "params": params });
        if !self.session.is_empty() {
            message["sessionId"] = self.session.clone().into();
        }
        self.socket.send(&message).await;
        let answer = async {
            loop {
                let value = self.socket.receive().await.expect("the browser is there");
                if value["id"] == id {
                    assert!(value["error"].is_null(), "{method}: {}", value["error"]);
                    return value["result"].clone();
                }
            }
        };
        within(&format!("an answer to {method}"), answer).await
    }
}
