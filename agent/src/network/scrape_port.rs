//! Lets scrapes of the agent and volume transfers pass a host firewall, such as ufw, that drops unknown input.
//! Accepts only: `filter.rs` limits each port to its audience.

use muster_model::network::HostNetwork;

const MARK: &str = "-m comment --comment muster-metrics";

/// The rules that the plan needs, in the words of `iptables-save`: those for ports on the host's own address in a network.
pub fn wanted(plan: &HostNetwork) -> Vec<String> {
    let addresses =
        plan.networks.iter().map(|network| network.gateway).chain(plan.mesh.iter().map(|it| it.address));
    let own = plan.rules.iter().filter(|rule| addresses.clone().any(|own| own == rule.address));
    own.map(|rule| format!("-d {}/32 -p tcp -m tcp --dport {} {MARK} -j ACCEPT", rule.address, rule.port))
        .collect()
}

/// Input of `iptables-restore --noflush`, or nothing if `INPUT` has exactly these rules of ours.
pub fn changes(saved: &str, wanted: &[String]) -> Option<String> {
    let in_chain = saved.lines().filter_map(|line| line.strip_prefix("-A INPUT "));
    let there: Vec<&str> = in_chain.filter(|rule| rule.contains(MARK)).collect();
    (there != wanted).then(|| {
        let delete = there.iter().map(|rule| format!("-D INPUT {rule}\n"));
        let insert = wanted.iter().rev().map(|rule| format!("-I INPUT 1 {rule}\n"));
        format!("*filter\n{}COMMIT\n", delete.chain(insert).collect::<String>())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_our_own_rule_is_added_kept_and_removed() {
        let rule = format!("-d 172.31.50.1/32 -p tcp -m tcp --dport 9471 {MARK} -j ACCEPT");
        let (wanted, ufw) =
            (std::slice::from_ref(&rule), "*filter\n:INPUT DROP [0:0]\n-A INPUT -j ufw-before-input\n");
        assert_eq!(changes(ufw, &[]), None);
        assert_eq!(changes(ufw, wanted).unwrap(), format!("*filter\n-I INPUT 1 {rule}\nCOMMIT\n"));
        let done = format!("{ufw}-A INPUT {rule}\n");
        assert_eq!(changes(&done, wanted), None);
        assert_eq!(changes(&done, &[]).unwrap(), format!("*filter\n-D INPUT {rule}\nCOMMIT\n"));
    }
}
