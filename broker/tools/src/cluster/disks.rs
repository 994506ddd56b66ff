//! The disks of the brokers: their part of `ringlog cluster status`, `replicas` and `move-to-disk`.

use std::collections::BTreeMap;

use ringlog_client::{
    Admin, Capacity, Disk, DiskReplica, Error, ErrorKind, Loss, Result, check, requests,
};
use ringlog_metadata::cluster::balance::{AMPLE_BYTES, DiskCapacity};
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};

use super::direct::POLL;
use crate::output::{check_complete, json_with_gaps, or_dash, printable, say, size};
use crate::table;

/// The table of the disks, and what the cluster can lose.
pub fn capacity_text(capacity: &Capacity) -> String {
    let signed_size = |bytes: i64| {
        format!("{}{}", if bytes < 0 { "-" } else { "" }, size(bytes.saturating_abs()))
    };
    let row = |disk: &Disk| {
        let state = match (disk.is_offline, disk.is_cordoned) {
            (true, _) => " (offline)",
            (false, true) => " (cordoned)",
            (false, false) => "",
        };
        vec![
            disk.broker.to_string(),
            or_dash(disk.total_bytes.map(size)),
            or_dash(disk.free_bytes.map(size)),
            disk.replicas.to_string(),
            or_dash(disk.written_bytes_per_second.map(|bytes| size(bytes) + "/s")),
            or_dash(disk.growth_bytes_per_day.map(signed_size)),
            disk.outlook.to_string(),
            format!("{}{state}", disk.path),
        ]
    };
    let head = ["BROKER", "SIZE", "FREE", "REPLICAS", "WRITES", "GROWTH A DAY", "FULL IN", "DISK"];
    let table = table::render(&head, &Vec::from_iter(capacity.disks.iter().map(row)));
    let losses = match &capacity.losses {
        Some(losses) => losses_text(losses),
        None => "What the cluster can lose is not known.\n".into(),
    };
    format!("{table}\n{losses}")
}

fn losses_text(losses: &[Loss]) -> String {
    let mut by_problems = BTreeMap::<&[String], Vec<&str>>::new();
    for loss in losses.iter().filter(|loss| !loss.problems.is_empty()) {
        by_problems.entry(&loss.problems).or_default().push(&loss.of);
    }
    if by_problems.is_empty() {
        let has_racks = losses.iter().any(|loss| loss.of.starts_with("rack "));
        return format!(
            "The cluster can lose any one node{}.\n",
            if has_racks { " or rack" } else { "" }
        );
    }
    let mut lines = Vec::from_iter(by_problems.iter().map(|(problems, lost)| {
        printable(&format!(
            "The cluster cannot lose {}. {}",
            lost.join(", or "),
            problems.join(" ")
        ))
    }));
    lines.sort();
    lines.join("\n") + "\n"
}

pub fn list_replicas(admin: &mut Admin, broker: Option<i32>, is_json: bool) -> Result<()> {
    let (_, replicas) = admin.disks(broker)?;
    let row = |replica: &DiskReplica| {
        vec![
            replica.broker.to_string(),
            replica.topic.clone(),
            replica.partition.to_string(),
            size(replica.size_bytes),
            format!("{}{}", replica.path, if replica.is_arriving { " (arriving)" } else { "" }),
        ]
    };
    let text = if is_json {
        json_with_gaps(&replicas, &admin.gaps)
    } else {
        let head = ["BROKER", "TOPIC", "PARTITION", "SIZE", "DISK"];
        table::render(&head, &Vec::from_iter(replicas.iter().map(row)))
    };
    say(text.trim_end());
    check_complete(&admin.gaps)
}

pub fn move_replica(
    admin: &mut Admin,
    topic: &str,
    index: i32,
    broker: i32,
    path: &str,
) -> Result<()> {
    let path = path.trim_end_matches('/');
    let name = format!("{topic}-{index}");
    let read = |admin: &mut Admin| -> Result<(Vec<Disk>, Vec<DiskReplica>)> {
        let (disks, mut copies) = admin.disks(Some(broker))?;
        copies.retain(|copy| copy.topic == topic && copy.partition == index);
        Ok((disks, copies))
    };
    let (disks, copies) = read(admin)?;
    let Some(target) = disks.iter().find(|disk| disk.path == path) else {
        let paths = Vec::from_iter(disks.iter().map(|disk| disk.path.as_str())).join(", ");
        return Err(Error::not_found(format!(
            "broker {broker} has only these directories: {paths}"
        )));
    };
    let Some(present) = copies.iter().find(|copy| !copy.is_arriving) else {
        return Err(Error::not_found(format!("broker {broker} has no replica of {name}")));
    };
    if let Some((total_bytes, free_bytes)) = target.total_bytes.zip(target.free_bytes)
        && copies.iter().all(|copy| copy.path != path)
        && would_fill(DiskCapacity { total_bytes, free_bytes }, present.size_bytes)
    {
        return Err(Error::refused(format!(
            "{name} has {}, and would leave {path} over 90 % full",
            size(present.size_bytes)
        )));
    }
    let request = requests::move_replica(topic, index, path);
    let response: AlterReplicaLogDirsResponse =
        admin.call_at(broker, &alter_replica_log_dirs::API, &request)?;
    let mut results = response.results.iter().flat_map(|topic| &topic.partitions);
    results.try_for_each(|result| check(result.error_code, &None))?;
    if present.path != path {
        say("The broker goes on if you end this command.");
    }
    loop {
        let (_, copies) = read(admin)?;
        match copies.iter().find(|copy| copy.path == path) {
            Some(copy) if copy.is_arriving => std::thread::sleep(POLL),
            Some(_) => break,
            None => {
                let why = format!(
                    "the move has ended, and {name} is not in {path}. See the broker's log"
                );
                return Err(Error::new(ErrorKind::Other, why));
            }
        }
    }
    say(&printable(&format!("Broker {broker} has {name} in {path}.")));
    Ok(())
}

/// Whether `bytes` more would leave a disk nearly full. A plan lets other programs fill a large
/// volume further than that, as long as it has ample room. So does this.
fn would_fill(disk: DiskCapacity, bytes: i64) -> bool {
    let after = DiskCapacity { free_bytes: disk.free_bytes - bytes, ..disk };
    after.is_nearly_full() && after.free_bytes < bytes + AMPLE_BYTES
}
