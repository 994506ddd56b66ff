//! The rules by which a partition gets its next leader, in-sync replicas (ISR) and eligible leader
//! replicas (ELR) (`broker/KRAFT.md` B4, D6; KIP-966). Every change of a partition goes through
//! [`PartitionChange`].
//!
//! Invariants:
//! - A clean election picks a member of the ISR, or of the ELR if the ISR is empty. These replicas
//!   have all committed records.
//! - The ELR is empty while the ISR has its minimum size, because the high watermark then moves on
//!   without the other replicas.
//! - A broker in maintenance wins a clean election only if no other replica can.

use ringlog_metadata::cluster::maintenance::is_in_maintenance;
use ringlog_metadata::cluster::outage::leader_to_compare;
use ringlog_metadata::config_value::trim;
use ringlog_metadata::features::{DIRECTORIES_FROM, ELR_VERSION};
use ringlog_metadata::image::{DIRECTORY_MIGRATING, NO_LEADER, RECOVERING, RESOURCE_TOPIC};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{MetadataImage, PartitionImage, TopicImage, ids, topic_config};
use ringlog_wire::Uuid;
use ringlog_wire::records::{MetadataRecord, PartitionChangeRecord};

/// The directory of a replica whose broker has several, and has not said which one it uses.
const DIRECTORY_UNASSIGNED: Uuid = Uuid(1u128.to_be_bytes());
/// Below this metadata version, a smaller ISR begins a new leader epoch (KAFKA-15021).
const SHRINKS_KEEP_EPOCH_FROM: i16 = 12;

/// The directory that is recorded for a new replica on this broker.
pub(super) fn default_directory(image: &MetadataImage, broker: i32) -> Uuid {
    match image.brokers.get(&broker).map(|it| &it.directories[..]) {
        _ if image.written_version() < DIRECTORIES_FROM => DIRECTORY_MIGRATING,
        Some(&[only]) => only,
        _ => DIRECTORY_UNASSIGNED,
    }
}

/// Whether a replica's broker is active, and has not lost the replica's directory.
pub(super) fn is_usable(image: &MetadataImage, partition: &PartitionImage, replica: i32) -> bool {
    let at = partition.replicas.iter().position(|id| *id == replica);
    let (Some(at), Some(broker)) = (at, image.brokers.get(&replica)) else { return false };
    let directory = partition.directories[at];
    let is_online = [DIRECTORY_MIGRATING, DIRECTORY_UNASSIGNED].contains(&directory)
        || broker.directories.is_empty()
        || broker.directories.contains(&directory);
    broker.is_active() && is_online
}

/// The first of the `candidates` that is not in maintenance, or else the first of all.
pub(super) fn first_outside_maintenance(
    image: &MetadataImage,
    mut candidates: impl Iterator<Item = i32> + Clone,
) -> Option<i32> {
    candidates.clone().find(|id| !is_in_maintenance(image, *id)).or_else(|| candidates.next())
}

/// Which replica an election prefers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ElectionType {
    /// Keep the leader if it can still lead. The topic's settings decide about unclean elections.
    IfNeeded,
    /// Elect the first replica if it is in sync.
    Preferred,
    /// As `IfNeeded`, but an unclean election is allowed.
    Unclean,
}

/// A broker that is about to be fenced, or to register again.
#[derive(Clone, Copy, Debug)]
pub(super) struct LeavingBroker<'a> {
    pub id: i32,
    /// Whether it may have lost records, so that it also leaves the ELR.
    pub is_unclean: bool,
    /// The log directories with which it registers again. Empty if they are not known.
    pub directories: &'a [Uuid],
}

impl LeavingBroker<'_> {
    /// A broker that keeps its records.
    pub fn cleanly(id: i32) -> LeavingBroker<'static> {
        LeavingBroker { id, is_unclean: false, directories: &[] }
    }

    /// Whether the broker returns without the directory of its replica, while another replica may
    /// still have the records.
    fn is_empty_in(&self, image: &MetadataImage, partition: &PartitionImage) -> bool {
        let at = partition.replicas.iter().position(|id| *id == self.id);
        let Some(recorded) = at.map(|at| partition.directories[at]) else { return false };
        let known = if ids::is_reserved(&recorded) {
            image.brokers.get(&self.id).map_or(&[][..], |it| &it.directories)
        } else {
            std::slice::from_ref(&recorded)
        };
        !known.is_empty()
            && !self.directories.is_empty()
            && !known.iter().any(|it| self.directories.contains(it))
            && partition.replicas.len() > 1
    }
}

/// A change of one partition. The caller edits `new`, and [`PartitionChange::finish`] completes it.
pub(super) struct PartitionChange<'a> {
    sources: ConfigSources<'a>,
    topic: &'a TopicImage,
    index: i32,
    old: &'a PartitionImage,
    pub new: PartitionImage,
    pub election: ElectionType,
    pub leaving: Option<LeavingBroker<'a>>,
    /// The replica that a [comparison of the logs](super::outage) has chosen.
    pub best_log: Option<i32>,
}

impl<'a> PartitionChange<'a> {
    /// Begins to change an existing partition.
    pub fn new(
        sources: ConfigSources<'a>,
        topic: &'a TopicImage,
        index: i32,
    ) -> PartitionChange<'a> {
        let old = &topic.partitions[&index];
        let new = old.clone();
        let election = ElectionType::IfNeeded;
        PartitionChange { sources, topic, index, old, new, election, leaving: None, best_log: None }
    }

    fn setting(&self, name: &str) -> String {
        let own = self.sources.image.configs_of(RESOURCE_TOPIC, &self.topic.name);
        let setting = topic_config::find(name).expect("Kafka has this topic setting");
        trim(&self.sources.effective(own.map(|it| &**it), setting).value).to_ascii_lowercase()
    }

    /// How many in-sync replicas a commit needs, if the partition has this many `replicas`.
    pub fn min_isr(&self, replicas: usize) -> usize {
        self.sources.min_isr(&self.topic.name, replicas)
    }

    /// Whether the topic's settings allow an unclean election.
    pub fn allows_unclean(&self) -> bool {
        self.setting("unclean.leader.election.enable") == "true"
    }

    fn has_elr(&self) -> bool {
        self.sources.image.features.contains_key(ELR_VERSION)
    }

    fn can_lead(&self, replica: i32) -> bool {
        self.leaving.is_none_or(|it| it.id != replica)
            && is_usable(self.sources.image, &self.new, replica)
    }

    /// Sets the replicas. Those that the partition has already keep their directories.
    pub fn set_replicas(&mut self, replicas: Vec<i32>) {
        let directory = |id: &i32| match self.new.replicas.iter().position(|old| old == id) {
            Some(at) => self.new.directories[at],
            None => default_directory(self.sources.image, *id),
        };
        self.new.directories = replicas.iter().map(directory).collect();
        self.new.isr.retain(|id| replicas.contains(id));
        self.new.replicas = replicas;
    }

    /// Takes the replicas that cannot serve out of the ISR.
    pub fn drop_unusable(&mut self) {
        let isr: Vec<i32> = self.new.isr.iter().copied().filter(|id| self.can_lead(*id)).collect();
        // Without an ELR, only the ISR remembers which replicas may lead again.
        if !isr.is_empty() || self.has_elr() {
            self.new.isr = isr;
        }
    }

    /// Ends a reassignment once the new replicas are in sync and the old ones are not needed.
    fn complete_reassignment(&mut self) {
        let PartitionImage { replicas, isr, adding, removing, .. } = &self.new;
        if adding.is_empty() && removing.is_empty() {
            return;
        }
        let target: Vec<i32> =
            replicas.iter().copied().filter(|id| !removing.contains(id)).collect();
        let in_sync = target.iter().filter(|id| isr.contains(id)).count();
        let have_arrived = adding.iter().all(|id| isr.contains(id) || removing.contains(id));
        if have_arrived && in_sync >= self.min_isr(target.len()) {
            self.set_replicas(target);
            self.new.adding = Vec::new();
            self.new.removing = Vec::new();
        }
    }

    fn update_elr(&mut self) {
        let mut elr = Vec::new();
        // If the feature is disabled while the ISR is empty, only the ELR knows who is complete.
        let is_kept = self.has_elr() || self.old.isr.is_empty() && self.new.isr.is_empty();
        if is_kept && self.new.isr.len() < self.min_isr(self.new.replicas.len()) {
            elr.extend(self.old.elr.iter().chain(&self.old.isr));
            let has_lost = |id: i32| self.leaving.is_some_and(|it| it.is_unclean && it.id == id);
            let replicas = &self.new.replicas;
            let isr = &self.new.isr;
            elr.retain(|id| replicas.contains(id) && !isr.contains(id) && !has_lost(*id));
        }
        self.new.elr = elr;
    }

    fn elect(&mut self) {
        let PartitionImage { replicas, isr, elr, last_known_elr, leader, .. } = &self.new;
        let complete = if isr.is_empty() { elr } else { isr };
        let preferred = replicas.first().filter(|_| self.election == ElectionType::Preferred);
        let candidates = preferred.into_iter().chain([leader]).chain(replicas).copied();
        let candidates = candidates.filter(|id| complete.contains(id) && self.can_lead(*id));
        let clean = first_outside_maintenance(self.sources.image, candidates);
        if let Some(clean) = clean {
            self.new.leader = clean;
            if self.new.isr.is_empty() {
                self.new.isr = vec![clean];
                self.new.elr.retain(|id| *id != clean);
            }
            return;
        }
        // If every complete replica has restarted uncleanly, the last leader is the best guess.
        let least_loss = match leader_to_compare(self.sources.image, &self.new) {
            Some(_) => self.best_log.as_ref(),
            None => last_known_elr.first().filter(|_| complete.is_empty()),
        };
        let is_any_allowed = self.election == ElectionType::Unclean || self.allows_unclean();
        self.new.leader = least_loss
            .into_iter()
            .chain(replicas.iter().filter(|_| is_any_allowed))
            .find(|id| self.can_lead(**id))
            .copied()
            .unwrap_or(NO_LEADER);
        if self.new.leader != NO_LEADER {
            self.new.isr = vec![self.new.leader];
            self.new.elr = Vec::new();
            // The only replica of a partition cannot disagree with another one.
            if self.new.replicas.len() > 1 {
                self.new.leader_recovery_state = RECOVERING;
            }
        }
    }

    /// Keeps an empty replica from leading a partition that has no leader, because the other
    /// replicas would then truncate their logs. Kafka would elect it if it was the last leader.
    fn distrust(&mut self, empty: i32) {
        if self.new.leader == NO_LEADER {
            for list in [&mut self.new.isr, &mut self.new.elr, &mut self.new.last_known_elr] {
                list.retain(|id| *id != empty);
            }
            // An unclean election takes the first replica that runs.
            let mut replicas = self.new.replicas.clone();
            replicas.sort_by_key(|id| *id == empty);
            self.set_replicas(replicas);
        }
    }

    /// Applies the rules. Returns the record, or `None` if nothing changes.
    pub fn finish(mut self) -> Option<MetadataRecord> {
        self.complete_reassignment();
        self.update_elr();
        self.elect();
        if self.old.isr.is_empty() && !self.new.removing.contains(&self.new.leader) {
            // The move may have waited only for a leader.
            self.complete_reassignment();
            let PartitionImage { elr, replicas, .. } = &mut self.new;
            elr.retain(|id| replicas.contains(id));
        }
        let old = self.old;
        let has_elr = self.has_elr();
        if self.new.leader != NO_LEADER {
            self.new.last_known_elr.clear();
        } else if has_elr && old.leader != NO_LEADER {
            self.new.last_known_elr = vec![old.leader];
        }
        if let Some(empty) = self.leaving.filter(|it| it.is_empty_in(self.sources.image, old)) {
            self.distrust(empty.id);
        }
        let version = self.sources.image.written_version();
        let new = &self.new;
        if new == old {
            return None;
        }
        let has_lost = |old: &[i32], new: &[i32]| old.iter().any(|id| !new.contains(id));
        let is_new_epoch = new.leader != old.leader
            || has_lost(&old.replicas, &new.replicas)
            || version < SHRINKS_KEEP_EPOCH_FROM && has_lost(&old.isr, &new.isr);
        let changed = |old: &Vec<i32>, new: &Vec<i32>| (old != new).then(|| new.clone());
        let has_moved = (&old.replicas, &old.directories) != (&new.replicas, &new.directories);
        let unchanged = PartitionChangeRecord::default();
        Some(MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id: self.index,
            topic_id: self.topic.id,
            isr: changed(&old.isr, &new.isr),
            leader: if is_new_epoch { new.leader } else { unchanged.leader },
            replicas: changed(&old.replicas, &new.replicas),
            removing_replicas: changed(&old.removing, &new.removing),
            adding_replicas: changed(&old.adding, &new.adding),
            leader_recovery_state: if new.leader_recovery_state == old.leader_recovery_state {
                unchanged.leader_recovery_state
            } else {
                new.leader_recovery_state
            },
            eligible_leader_replicas: changed(&old.elr, &new.elr),
            last_known_elr: changed(&old.last_known_elr, &new.last_known_elr),
            directories: (has_moved && version >= DIRECTORIES_FROM)
                .then(|| new.directories.clone()),
        }))
    }
}

/// The changes that take unusable replicas, and the `leaving` broker, out of all ISRs, and that
/// give every partition a leader if it can have one, outside maintenance if possible.
pub(super) fn settle(
    sources: ConfigSources<'_>,
    leaving: Option<LeavingBroker<'_>>,
) -> Vec<MetadataRecord> {
    let image = sources.image;
    let mut records = Vec::new();
    let is_leaving = |id: &i32| leaving.is_some_and(|it| it.id == *id);
    let brokers = image.brokers.keys().copied();
    let in_maintenance = Vec::from_iter(brokers.filter(|id| is_in_maintenance(image, *id)));
    for topic in image.topics.values() {
        for (index, partition) in &topic.partitions {
            if partition.leader == NO_LEADER
                || in_maintenance.contains(&partition.leader)
                || partition
                    .isr
                    .iter()
                    .any(|id| is_leaving(id) || !is_usable(image, partition, *id))
                || partition.elr.iter().any(is_leaving)
            {
                let mut change =
                    PartitionChange { leaving, ..PartitionChange::new(sources, topic, *index) };
                change.drop_unusable();
                records.extend(change.finish());
            }
        }
    }
    records
}
