//! Parity, read quorum and write quorum of a drive layout, as measured with MinIO.

/// The maximum number of drives in a service: one erasure set, so that every object has the same quorums.
pub const DRIVES_MAX: u32 = 16;

/// The erasure coding layout of a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Erasure {
    /// The number of hosts, each with one member.
    pub hosts: u32,
    /// The number of drives per host.
    pub drives: u32,
    /// The number of drives that can be lost without losing an object.
    pub parity: u32,
}

impl Erasure {
    /// MinIO's default parity for `total` drives.
    pub const fn default_parity(total: u32) -> u32 {
        match total {
            0 | 1 => 0,
            2 | 3 => 1,
            4 | 5 => 2,
            6 | 7 => 3,
            _ => 4,
        }
    }

    /// The number of drives on all hosts.
    pub const fn total(&self) -> u32 {
        self.hosts * self.drives
    }

    /// The number of drives that a read needs.
    pub const fn read_quorum(&self) -> u32 {
        self.total() - self.parity
    }

    /// The number of drives that a write needs. It is one higher if parity is half of the drives, to prevent
    /// split brain.
    pub const fn write_quorum(&self) -> u32 {
        let data = self.total() - self.parity;
        if data == self.parity { data + 1 } else { data }
    }

    /// Whether write quorum survives the loss of one host.
    pub const fn host_loss_keeps_writes(&self) -> bool {
        self.total() - self.drives >= self.write_quorum()
    }

    /// The number of servers that must have the same variant for one to finish starting: itself and half of
    /// the others.
    pub const fn alike(&self) -> u32 {
        (self.hosts - 1) / 2 + 1
    }

    /// The number of consecutive server starts during which an update to a new variant has no write quorum.
    pub const fn starts_in_outage(&self) -> u32 {
        let spare = (self.total() - self.write_quorum()) / self.drives;
        self.alike() - spare
    }

    /// The share of the drives that objects can fill, in percent.
    pub const fn usable_percent(&self) -> u32 {
        (self.total() - self.parity) * 100 / self.total()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Measured cases: hosts, drives, parity, read quorum, write quorum, and whether writes survive the loss
    /// of a host.
    const MEASURED: [(u32, u32, u32, u32, u32, bool); 9] = [
        (1, 4, 2, 2, 3, false),
        (2, 1, 1, 1, 2, false),
        (2, 2, 2, 2, 3, false),
        (3, 1, 1, 2, 2, true),
        (3, 2, 3, 3, 4, true),
        (3, 2, 2, 4, 4, true),
        (4, 1, 2, 2, 3, true),
        (4, 1, 1, 3, 3, true),
        (4, 2, 4, 4, 5, true),
    ];

    #[test]
    fn quorums_are_those_that_were_measured() {
        for (hosts, drives, parity, read, write, keeps) in MEASURED {
            let it = Erasure { hosts, drives, parity };
            let found = (it.read_quorum(), it.write_quorum(), it.host_loss_keeps_writes());
            assert_eq!(found, (read, write, keeps), "{it:?}");
        }
        let defaults: Vec<u32> = [1, 2, 3, 4, 6, 8, 16].map(Erasure::default_parity).to_vec();
        assert_eq!(defaults, [0, 1, 1, 2, 3, 4, 4]);
    }

    #[test]
    fn every_layout_that_is_offered_survives_a_host() {
        for (hosts, drives) in (3..=DRIVES_MAX).flat_map(|hosts| (1..=4).map(move |drives| (hosts, drives))) {
            if hosts * drives <= DRIVES_MAX {
                let it = Erasure { hosts, drives, parity: Erasure::default_parity(hosts * drives) };
                assert!(it.host_loss_keeps_writes(), "{it:?}");
            }
        }
    }
}
