//! A host as written on the command line: `[USER@]HOST[:PORT][,address=IP][,name=NAME][,zone=ZONE]`.

use std::collections::BTreeMap;
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use muster_model::ids::{Name, is_label};
use serde::{Deserialize, Serialize};

/// What `ssh` connects to.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Destination {
    /// `[USER@]HOST`; the host may be an alias from the SSH configuration.
    pub login: String,
    /// Overrides the port of the SSH configuration.
    pub port: Option<u16>,
}

/// Settings of a host that are detected unless the operator gives them.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Overrides {
    /// The address at which other hosts reach it.
    pub address: Option<Ipv4Addr>,
    /// Its name in the platform.
    pub name: Option<Name>,
    /// Its failure domain.
    pub zone: Option<String>,
    /// Its labels, which it inherits from a lost host in a recovery.
    pub labels: BTreeMap<String, String>,
}

/// One host argument.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HostArgument {
    /// Where to connect, or `None` for this machine.
    pub destination: Option<Destination>,
    /// What follows the first comma.
    pub overrides: Overrides,
}

impl FromStr for Destination {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix("ssh://").unwrap_or(text);
        let (user, rest) = text.rsplit_once('@').map_or((None, text), |(user, rest)| (Some(user), rest));
        let (host, port) = match rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            Some((host, "")) => (host, None),
            Some((host, port)) => (host, Some(port.strip_prefix(':').unwrap_or(port))),
            // Several colons are an IPv6 address.
            None => match rest.split_once(':').filter(|(_, port)| !port.contains(':')) {
                Some((host, port)) => (host, Some(port)),
                None => (rest, None),
            },
        };
        // A leading dash would be an option of `ssh`, and a ProxyCommand passes both words to a shell.
        let is_plain = |word: &str| {
            let allowed = |c: char| c.is_ascii_alphanumeric() || "._-:@+".contains(c);
            !word.is_empty() && !word.starts_with('-') && word.chars().all(allowed)
        };
        if !is_plain(host) || !user.is_none_or(is_plain) {
            return Err("expected [USER@]HOST[:PORT], for example root@203.0.113.1".to_owned());
        }
        let port = port.map(|port| {
            port.parse().ok().filter(|port| *port > 0).ok_or_else(|| format!("`{port}` is not a port number"))
        });
        let login = user.map_or_else(|| host.to_owned(), |user| format!("{user}@{host}"));
        Ok(Self { login, port: port.transpose()? })
    }
}

impl fmt::Display for Destination {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some(port) = self.port else { return f.write_str(&self.login) };
        let (user, host) = self.login.split_at(self.login.rfind('@').map_or(0, |at| at + 1));
        if host.contains(':') { write!(f, "{user}[{host}]:{port}") } else { write!(f, "{user}{host}:{port}") }
    }
}

impl TryFrom<String> for Destination {
    type Error = String;
    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Destination> for String {
    fn from(destination: Destination) -> Self {
        destination.to_string()
    }
}

impl FromStr for Overrides {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let mut overrides = Self::default();
        for setting in text.split(',').filter(|setting| !setting.is_empty()) {
            let repeated = match setting.split_once('=') {
                Some(("address", value)) => {
                    let usable =
                        |ip: &Ipv4Addr| !(ip.is_unspecified() || ip.is_multicast() || ip.is_broadcast());
                    let address = value.parse().ok().filter(usable);
                    let address =
                        address.ok_or_else(|| format!("`{value}` is not the IPv4 address of a host"))?;
                    overrides.address.replace(address).is_some()
                }
                Some(("name", value)) => {
                    overrides.name.replace(Name::new(value).map_err(|error| error.to_string())?).is_some()
                }
                Some(("zone", value)) if is_label(value) => {
                    overrides.zone.replace(value.to_owned()).is_some()
                }
                Some(("zone", _)) => return Err("a zone has 1 to 63 printable ASCII characters".to_owned()),
                _ => {
                    return Err(format!(
                        "`{setting}` is not address=IP, name=NAME or zone=ZONE; separate hosts with spaces"
                    ));
                }
            };
            if repeated {
                return Err(format!("`{setting}` repeats a setting of this host"));
            }
        }
        Ok(overrides)
    }
}

impl FromStr for HostArgument {
    type Err = String;
    fn from_str(text: &str) -> Result<Self, String> {
        let (destination, overrides) = text.split_once(',').unwrap_or((text, ""));
        Ok(Self { destination: Some(destination.parse()?), overrides: overrides.parse()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn destinations_are_split_into_login_and_port_and_printed_back() {
        for (text, login, port) in [
            ("db1", "db1", None),
            ("root@203.0.113.1", "root@203.0.113.1", None),
            ("ssh://admin@db1.example.com:2222", "admin@db1.example.com", Some(2222)),
            ("root@2001:db8::1", "root@2001:db8::1", None),
            ("root@[2001:db8::1]:22", "root@2001:db8::1", Some(22)),
            ("ada@corp@db1", "ada@corp@db1", None),
        ] {
            let destination: Destination = text.parse().unwrap();
            assert_eq!((destination.login.as_str(), destination.port), (login, port));
            assert_eq!(destination.to_string().parse(), Ok(destination));
        }
    }

    #[test]
    fn overrides_follow_commas() {
        let host: HostArgument = "root@db1,address=10.0.0.5,name=one,zone=fsn1".parse().unwrap();
        let expected = Overrides {
            address: Some([10, 0, 0, 5].into()),
            name: Name::new("one").ok(),
            zone: Some("fsn1".to_owned()),
            labels: BTreeMap::new(),
        };
        assert_eq!(host.overrides, expected);
    }

    #[test]
    fn options_shell_syntax_and_bad_settings_are_refused() {
        for text in [
            "",
            "-oProxyCommand=x",
            "root@-v",
            "root@",
            "@db1",
            "a b",
            "db1;id",
            "$(id)@db1",
            "db1:0",
            "db1:x",
            "db1,db2",
            "db1,name=Big",
            "db1,address=db2",
            "db1,address=0.0.0.0",
            "db1,zone=",
            "db1,name=a,name=b",
        ] {
            assert!(text.parse::<HostArgument>().is_err(), "{text}");
        }
    }
}
