//! Checks whether the host's own firewall admits the mesh and the coordinator, from the output of `nft -s list ruleset`.
//! Rules of ufw and iptables-nft appear there too; rules of iptables-legacy do not.

use std::collections::BTreeMap;
use std::fmt;

use super::finding::Finding;

/// The kernel's limit on nested jumps.
const JUMP_DEPTH_MAX: usize = 16;

/// A port that other hosts must reach.
#[derive(Debug, Clone, Copy)]
struct Port {
    protocol: &'static str,
    number: u16,
    purpose: &'static str,
}

impl fmt::Display for Port {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.number, self.protocol)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Accepted,
    Blocked,
}

/// The lines of each chain, by table and chain name.
struct Chains<'a>(BTreeMap<(&'a str, &'a str), Vec<&'a str>>);

/// A `coordinator_port` of 0 is not checked.
pub fn check(ruleset: &str, mesh_port: u16, coordinator_port: u16) -> Finding {
    let check = "host firewall";
    let mut ports = vec![Port { protocol: "udp", number: mesh_port, purpose: "mesh" }];
    if coordinator_port != 0 {
        ports.push(Port { protocol: "tcp", number: coordinator_port, purpose: "on a coordinator" });
    }
    // Newer versions append the table's owner.
    if ruleset.lines().any(|line| line.starts_with("table inet firewalld {")) {
        let add = join(&ports, " ", |port| format!("--add-port={port}"));
        return Finding::warn(
            check,
            "firewalld is running: it rejects mesh traffic for members, and a reload removes Docker's rules",
            format!(
                "`firewall-cmd --permanent --zone=trusted --add-interface=muster0 && firewall-cmd --permanent {add} \
                 && firewall-cmd --reload`, then `systemctl restart docker`"
            ),
        );
    }
    let chains = Chains::parse(ruleset);
    let Some((table, chain)) = ports.iter().find_map(|port| chains.blocking(*port)) else {
        return Finding::ok(
            check,
            format!("no nftables rule blocks {}", join(&ports, " or ", Port::to_string)),
        );
    };
    ports.retain(|port| chains.blocking(*port).is_some());
    let blocked = join(&ports, " and ", |port| format!("{port} ({})", port.purpose));
    let commands = join(&ports, " && ", |port| match (table, chain) {
        _ if chains.0.contains_key(&(table, "ufw-user-input")) => format!("ufw allow {port}"),
        ("ip filter", "INPUT") => {
            format!("iptables -I INPUT -p {} --dport {} -j ACCEPT", port.protocol, port.number)
        }
        _ => format!("nft insert rule {table} {chain} {} dport {} accept", port.protocol, port.number),
    });
    Finding::warn(
        check,
        format!("chain {chain} of table {table} blocks {blocked}"),
        format!("`{commands}`, and make sure that the rules persist across reboots"),
    )
}

fn join(ports: &[Port], separator: &str, text: impl Fn(&Port) -> String) -> String {
    ports.iter().map(text).collect::<Vec<_>>().join(separator)
}

impl<'a> Chains<'a> {
    fn parse(ruleset: &'a str) -> Self {
        let mut chains: BTreeMap<_, Vec<_>> = BTreeMap::new();
        let (mut table, mut chain) = ("", None);
        for line in ruleset.lines().map(str::trim) {
            let name_after = |keyword| line.strip_prefix(keyword)?.split(" {").next();
            if let Some(name) = name_after("table ") {
                table = name;
            } else if let Some(name) = name_after("chain ") {
                chains.insert((table, name), Vec::new());
                chain = Some(name);
            } else if line == "}" {
                chain = None;
            } else if let Some(chain) = chain {
                chains.entry((table, chain)).or_default().push(line);
            }
        }
        Self(chains)
    }

    /// The first input chain that blocks a new IPv4 connection to the port.
    fn blocking(&self, port: Port) -> Option<(&'a str, &'a str)> {
        self.0.iter().find_map(|(&(table, chain), lines)| {
            let header = lines.iter().find(|line| line.contains("hook input"))?;
            // Muster's own tables filter only its own interfaces.
            let foreign = (table.starts_with("ip ") || table.starts_with("inet ")) && table != "inet muster";
            let policy = if header.contains("policy drop") { Outcome::Blocked } else { Outcome::Accepted };
            let outcome = self.follow((table, chain), port, JUMP_DEPTH_MAX).unwrap_or(policy);
            (foreign && outcome == Outcome::Blocked).then_some((table, chain))
        })
    }

    /// What a chain does with the port; `None` if the packet returns to the caller.
    ///
    /// Only rules without conditions and rules that name the port count. An accept that also restricts the source is
    /// assumed to list the other hosts; a block with further conditions is assumed not to.
    fn follow(&self, (table, chain): (&str, &str), port: Port, depth: usize) -> Option<Outcome> {
        let mut may_have_returned = false;
        for line in self.0.get(&(table, chain))? {
            let words = words(line);
            let Some((conditions, action, target)) = split_rule(&words) else { continue };
            let named = names_port(conditions, port);
            let certain = conditions.iter().all(|word| {
                *word == port.protocol || named && (*word == "dport" || port_range(word).is_some())
            });
            may_have_returned |= action == "return";
            let outcome = match action {
                _ if !certain && !named => continue,
                "return" if certain => return None,
                "accept" => Some(Outcome::Accepted),
                "drop" | "reject" => Some(Outcome::Blocked),
                "jump" | "goto" => self.follow((table, target), port, depth.checked_sub(1)?),
                _ => None,
            };
            if outcome == Some(Outcome::Accepted) || outcome.is_some() && certain && !may_have_returned {
                return outcome;
            }
        }
        None
    }
}

/// The words of a rule without its comment, punctuation and the keywords that select no packets.
fn words(line: &str) -> Vec<&str> {
    let rule = line.split(" comment \"").next().unwrap_or_default();
    let noise = [
        "", "counter", "log", "meta", "l4proto", "ip", "protocol", "th", "ct", "state", "new", "xt", "target",
    ];
    let words = rule.split([' ', ',', '{', '}']).filter(|word| !noise.contains(word));
    // nft prints an iptables target that it cannot translate as `xt target "REJECT"`.
    words.map(|word| if word.trim_matches('"') == "REJECT" { "reject" } else { word }).collect()
}

/// Conditions, verdict and jump target of a rule; `None` if it has no verdict.
fn split_rule<'a>(words: &'a [&'a str]) -> Option<(&'a [&'a str], &'a str, &'a str)> {
    let verdicts = ["accept", "drop", "reject", "return", "jump", "goto"];
    let at = words.iter().position(|word| verdicts.contains(word))?;
    Some((&words[..at], words[at], words.get(at + 1).copied().unwrap_or_default()))
}

fn names_port(conditions: &[&str], port: Port) -> bool {
    let listed = conditions.iter().skip_while(|word| **word != "dport").skip(1);
    conditions.contains(&port.protocol)
        && listed.map_while(|word| port_range(word)).any(|range| range.contains(&port.number))
}

fn port_range(word: &str) -> Option<std::ops::RangeInclusive<u16>> {
    let (first, last) = word.split_once('-').unwrap_or((word, word));
    Some(first.parse().ok()?..=last.parse().ok()?)
}

#[cfg(test)]
mod tests {
    use super::super::Verdict;
    use super::*;

    fn table(name: &str, policy: &str, rules: &[&str], more: &str) -> String {
        format!(
            "table {name} {{\n\tchain INPUT {{\n\t\ttype filter hook input priority filter; policy {policy};\n\t\t{}\n\t}}\n{more}}}\n",
            rules.join("\n\t\t")
        )
    }

    fn of(ruleset: &str) -> Finding {
        check(ruleset, 51_820, 7_400)
    }

    const OPEN: [&str; 2] =
        ["udp dport 51820 counter accept", "ip protocol tcp ct state new tcp dport 7400 accept"];

    #[test]
    fn a_final_reject_blocks_although_the_policy_accepts() {
        let ssh = "ct state new tcp dport 22 counter accept";
        for reject in ["counter reject with icmp host-prohibited", "counter xt target \"REJECT\""] {
            let closed = of(&table("ip filter", "accept", &[ssh, reject], ""));
            assert_eq!(closed.verdict, Verdict::Warn);
            assert_eq!(
                closed.finding,
                "chain INPUT of table ip filter blocks 51820/udp (mesh) and 7400/tcp (on a coordinator)"
            );
            assert!(
                closed.remedy.contains("iptables -I INPUT -p tcp --dport 7400 -j ACCEPT"),
                "{}",
                closed.remedy
            );
            let appended = table("ip filter", "accept", &[reject, OPEN[0], OPEN[1]], "");
            assert_eq!(of(&appended).verdict, Verdict::Warn, "rules after the reject have no effect");
            let inserted = table("ip filter", "accept", &[OPEN[0], OPEN[1], reject], "");
            assert_eq!(of(&inserted).verdict, Verdict::Ok);
        }
    }

    #[test]
    fn ufw_must_allow_both_ports() {
        let ufw = |rules: &[&str]| {
            let chains = format!(
                "\tchain ufw-not-local {{\n\t\tfib daddr type local counter return\n\t\tcounter drop\n\t}}\n\
                 \tchain ufw-user-input {{\n\t\t{}\n\t}}\n",
                rules.join("\n\t\t")
            );
            let input = [
                "iifname \"lo\" counter accept",
                "counter jump ufw-not-local",
                "counter jump ufw-user-input",
            ];
            table("ip filter", "drop", &input, &chains) + &table("ip6 filter", "drop", &[], "")
        };
        let mesh_only = of(&ufw(&OPEN[..1]));
        assert_eq!(mesh_only.verdict, Verdict::Warn);
        assert!(mesh_only.remedy.starts_with("`ufw allow 7400/tcp`"), "{}", mesh_only.remedy);
        assert_eq!(check(&ufw(&OPEN[..1]), 51_820, 0).verdict, Verdict::Ok);
        assert_eq!(of(&ufw(&OPEN)).verdict, Verdict::Ok);
    }

    #[test]
    fn a_rule_must_match_protocol_and_port() {
        let verdict = |policy, rule| check(&table("inet own", policy, &[rule], ""), 51_820, 0).verdict;
        for open in [
            "udp dport { 500, 51820 } accept",
            "udp dport 51000-52000 accept comment \"drop later\"",
            "ip saddr 192.0.2.0/24 udp dport 51820 accept",
            "meta l4proto { tcp, udp } th dport 51820 accept",
        ] {
            assert_eq!(verdict("drop", open), Verdict::Ok, "{open}");
        }
        for closed in
            ["tcp dport 51820 accept", "udp dport 518200 accept", "udp sport 51820 udp dport 53 accept"]
        {
            assert_eq!(verdict("drop", closed), Verdict::Warn, "{closed}");
        }
        assert_eq!(verdict("accept", "udp dport 51820 drop"), Verdict::Warn);
        assert_eq!(verdict("accept", "ip saddr 192.0.2.7 drop"), Verdict::Ok);
        assert_eq!(verdict("accept", "ct state invalid drop"), Verdict::Ok);
    }

    #[test]
    fn musters_own_tables_block_nothing_and_firewalld_is_named() {
        assert_eq!(of("").verdict, Verdict::Ok);
        assert_eq!(of(include_str!("../network/filter.golden.nft")).verdict, Verdict::Ok);
        for owner in ["", " # progname firewalld\n\tflags owner,persist"] {
            assert_eq!(of(&format!("table inet firewalld {{{owner}\n}}\n")).verdict, Verdict::Warn);
        }
    }
}
