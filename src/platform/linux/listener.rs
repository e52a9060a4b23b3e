//! Finds the process that listens on a port.
//!
//! Reads `/proc`: first the socket's inode by port, then the process that has it open.

use std::collections::BTreeSet;
use std::fs;

/// The state of a listening socket (TCP_LISTEN) in `/proc/net/tcp`.
const LISTEN: &str = "0A";
/// The local addresses, as `/proc/net/tcp` shows them, on which a listener prevents a bind to
/// 127.0.0.1 or `[::1]`.
const CONFLICTING_ADDRESSES: [&str; 5] = [
    "0100007F",
    "00000000",
    "00000000000000000000000001000000",
    "00000000000000000000000000000000",
    "0000000000000000FFFF00000100007F",
];

/// The process that listens on a loopback port. `None` if there is none, or if it is not visible to
/// this user.
pub fn listening_pid(port: u16) -> Option<u32> {
    let inodes: BTreeSet<u64> = ["/proc/net/tcp", "/proc/net/tcp6"]
        .iter()
        .filter_map(|table| fs::read_to_string(table).ok())
        .flat_map(|table| listening_inodes(&table, port))
        .collect();
    if inodes.is_empty() {
        return None;
    }
    fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .filter(|pid| has_open(*pid, &inodes))
        // Between fork and exec, a child has its parent's sockets open, so the oldest process is
        // the owner.
        .min_by_key(|pid| started(*pid))
}

/// Start time of a process in kernel ticks. A process that is gone counts as the newest, so that it
/// is not taken for the owner of a socket.
fn started(pid: u32) -> u64 {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // The process name can contain any character, so parse after the last parenthesis. The 22nd
    // field is the start time.
    let fields = stat.rsplit_once(')').map_or("", |(_, fields)| fields);
    fields
        .split_whitespace()
        .nth(19)
        .and_then(|start| start.parse().ok())
        .unwrap_or(u64::MAX)
}

fn listening_inodes(table: &str, port: u16) -> Vec<u64> {
    let of_line = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let (address, local_port) = fields.get(1)?.split_once(':')?;
        let ours = u16::from_str_radix(local_port, 16) == Ok(port)
            && CONFLICTING_ADDRESSES.contains(&address)
            && fields.get(3) == Some(&LISTEN);
        fields.get(9)?.parse().ok().filter(|_| ours)
    };
    table.lines().skip(1).filter_map(of_line).collect()
}

fn has_open(pid: u32, inodes: &BTreeSet<u64>) -> bool {
    let Ok(open) = fs::read_dir(format!("/proc/{pid}/fd")) else {
        return false;
    };
    open.flatten()
        .filter_map(|entry| fs::read_link(entry.path()).ok())
        .filter_map(|link| socket_inode(link.to_str()?))
        .any(|inode| inodes.contains(&inode))
}

fn socket_inode(link: &str) -> Option<u64> {
    link.strip_prefix("socket:[")?
        .strip_suffix(']')?
        .parse()
        .ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TABLE: &str = "\
  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode
   0: 0100007F:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4711 1
   1: 0100007F:2384 0100007F:9C40 01 00000000:00000000 00:00000000 00000000     0        0 4712 1
   2: 0502A8C0:2384 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4713 1
   3: 00000000:2385 00000000:0000 0A 00000000:00000000 00:00000000 00000000     0        0 4714 1
   4: cut
";

    #[test]
    fn the_start_time_of_a_parent_process_is_not_later_than_that_of_its_child() {
        let me = std::process::id();
        let parent = nix::unistd::getppid().as_raw() as u32;
        assert!(started(parent) <= started(me));
        assert_ne!(started(me), u64::MAX);
        assert_eq!(started(u32::MAX), u64::MAX);
    }

    #[test]
    fn the_tcp_table_lookup_finds_only_listening_sockets_that_occupy_the_given_port() {
        assert_eq!(listening_inodes(TABLE, 0x2384), [4711]);
        assert_eq!(listening_inodes(TABLE, 0x2385), [4714]);
        assert_eq!(listening_inodes(TABLE, 1), [] as [u64; 0]);
        assert_eq!(listening_inodes("", 1), [] as [u64; 0]);
    }

    #[test]
    fn the_pid_lookup_finds_the_process_that_listens_on_a_port() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert_eq!(listening_pid(port), Some(std::process::id()));
    }
}
