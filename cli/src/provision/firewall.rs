//! A host's firewall, and the commands that open a port in it.

/// What filters a host's incoming traffic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Firewall {
    /// Uncomplicated Firewall.
    Ufw,
    /// firewalld.
    Firewalld,
    /// Rules in the chain `INPUT`.
    Iptables,
    /// Rules in this chain: family, table and name.
    Nftables(String),
}

impl Firewall {
    pub(super) fn parse(text: &str) -> Option<Self> {
        match text {
            "ufw" => Some(Self::Ufw),
            "firewalld" => Some(Self::Firewalld),
            "iptables" => Some(Self::Iptables),
            _ => text.strip_prefix("nftables ").map(|chain| Self::Nftables(chain.to_owned())),
        }
    }

    pub(super) fn command(&self, ports: &[Port]) -> String {
        let rule = |(number, protocol): &Port| match self {
            Self::Ufw => format!("ufw allow {number}/{protocol}"),
            Self::Firewalld => format!("firewall-cmd --permanent --add-port={number}/{protocol}"),
            Self::Iptables => format!("iptables -I INPUT -p {protocol} --dport {number} -j ACCEPT"),
            Self::Nftables(chain) => format!("nft insert rule {chain} {protocol} dport {number} accept"),
        };
        let rules = ports.iter().map(rule).collect::<Vec<_>>().join(" && ");
        match self {
            Self::Ufw => format!("`{rules}`"),
            Self::Firewalld => format!("`{rules} && firewall-cmd --reload`"),
            Self::Iptables => format!("`{rules}`, and save the rules (`netfilter-persistent save`)"),
            Self::Nftables(_) => format!("`{rules}`, and add the same to /etc/nftables.conf"),
        }
    }
}

/// Number and protocol.
pub type Port = (u16, &'static str);
