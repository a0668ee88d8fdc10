//! The tutorial's code blocks, with the test's own servers in place of public ones.

use std::collections::VecDeque;
use std::net::Ipv4Addr;

use anyhow::{Context, Result, bail, ensure};

const PAGE: &str = include_str!("../../../../../../docs/getting-started/tutorial.md");
pub const DOMAIN: &str = "notes.example.test";

/// What replaces the page's placeholders.
pub struct Servers {
    pub hosts: [Ipv4Addr; 3],
    /// The value of the gateway's `acme`.
    pub acme: String,
    /// The spec's `backup` section.
    pub backup: String,
}

/// A shell block of the page.
pub struct Block {
    pub heading: String,
    /// The YAML since the previous shell block, which the reader appends to the spec first.
    pub yaml: String,
    pub script: String,
}

/// Fails if a placeholder has changed, because the commands could then reach a public server.
pub fn blocks(servers: &Servers) -> Result<VecDeque<Block>> {
    let [a, b, c] = servers.hosts;
    let hosts = format!("root@{a} root@{b} root@{c}");
    let mut page = PAGE.to_owned();
    for (placeholder, value) in [
        ("root@203.0.113.1 root@203.0.113.2 root@203.0.113.3", hosts.as_str()),
        ("notes.example.com", DOMAIN),
        ("{ email: you@example.com }", servers.acme.as_str()),
        ("backup:\n  repository: https://s3.example.com/backups/shop\n", servers.backup.as_str()),
    ] {
        ensure!(page.contains(placeholder), "the tutorial lacks `{placeholder}`");
        page = page.replace(placeholder, value);
    }
    let (mut blocks, mut yaml) = (VecDeque::new(), String::new());
    for section in page.split("\n## ") {
        let heading = section.lines().next().unwrap_or_default();
        for fenced in section.split("```").skip(1).step_by(2) {
            let (language, code) = fenced.split_once('\n').context("a code block without lines")?;
            ensure!(
                !code.contains("example.com") && !code.contains("203.0.113."),
                "a placeholder is left: {code}"
            );
            match language {
                "yaml" => yaml.push_str(code),
                "sh" => blocks.push_back(Block {
                    heading: heading.to_owned(),
                    yaml: std::mem::take(&mut yaml),
                    script: code.to_owned(),
                }),
                _ => bail!("{heading}: cannot run a `{language}` block"),
            }
        }
    }
    ensure!(yaml.is_empty(), "no command applies {yaml}");
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn the_blocks_form_one_spec_that_names_the_test_servers() {
        let servers = Servers {
            hosts: [Ipv4Addr::LOCALHOST; 3],
            acme: "{ directory: pebble }".to_owned(),
            backup: "backup:\n  repository: local\n".to_owned(),
        };
        let yaml: String = blocks(&servers).unwrap().into_iter().map(|block| block.yaml).collect();
        let (spec, _) = muster_spec::parse_document::<Value>(&yaml).unwrap();
        assert_eq!(spec["services"]["edge"]["acme"]["directory"], "pebble");
        assert_eq!(spec["services"]["web"]["routes"][0]["host"], DOMAIN);
        assert_eq!(spec["backup"]["repository"], "local");
    }
}
