//! Traefik's local plugins. Their files are part of the container, so a change to one restarts gateways.

use serde_json::{Value, json};

use super::{Settings, document};

/// A middleware in Go, which Traefik interprets.
pub struct Plugin {
    pub name: &'static str,
    summary: &'static str,
    source: &'static str,
    test_data: Value,
}

/// The plugins of a gateway.
pub fn of(settings: &Settings) -> impl Iterator<Item = Plugin> {
    let respond = Plugin {
        name: "respond",
        summary: "Returns a fixed text.",
        source: include_str!("respond/respond.go"),
        test_data: json!({ "status": 200 }),
    };
    let cookies = settings.filter_login_cookies.then(|| Plugin {
        name: "cookies",
        summary: "Removes cookies from requests.",
        source: include_str!("cookies/cookies.go"),
        test_data: json!({ "name": "session" }),
    });
    let rollout = Plugin {
        name: "rollout",
        summary: "Compares the responses of old and new backends.",
        source: include_str!("rollout/rollout.go"),
        test_data: json!({ "watches": "[]" }),
    };
    std::iter::once(respond).chain(cookies).chain([rollout])
}

impl Plugin {
    pub fn module(&self) -> String {
        format!("muster.invalid/{}", self.name)
    }

    /// Paths and contents. Traefik looks for them below its working directory, which is `/`.
    pub fn files(&self) -> [(String, String); 2] {
        let manifest = json!({
            "displayName": self.name, "summary": self.summary,
            "type": "middleware", "import": self.module(), "testData": self.test_data,
        });
        let directory = format!("/plugins-local/src/{}", self.module());
        [
            (format!("{directory}/.traefik.yml"), document::write(&manifest, 1)),
            (format!("{directory}/{}.go", self.name), self.source.to_owned()),
        ]
    }
}
