//! A model of a stream thread, which speaks the protocol as Kafka's Java client does.

use std::collections::BTreeSet;

use ringlog_wire::api::streams_group_heartbeat::{
    EPOCH_JOIN, Endpoint, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse, TaskIds,
};

use super::world::App;
use super::{GROUP, REBALANCE_MS};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    Active,
    Standby,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    pub role: Role,
    pub subtopology: usize,
    pub partition: i32,
}

/// What the coordinator's log says of a member. The thread itself does not know this.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stored {
    pub epoch: i32,
    pub previous_epoch: i32,
    /// When the member was asked to give up tasks, if it still has to.
    pub revoking_since_ms: Option<i64>,
}

#[derive(Debug)]
pub struct Thread {
    pub id: String,
    pub process: u16,
    pub app: App,
    pub epoch: i32,
    /// The tasks that the thread holds. It takes a task at once, but gives one up only later.
    pub owned: BTreeSet<Task>,
    /// The tasks of the last response that had any.
    told: BTreeSet<Task>,
    /// The tasks of the last request that had any, unless a request has failed since.
    pub reported: Option<BTreeSet<Task>>,
    /// The status codes of the last response.
    pub statuses: Vec<i8>,
    /// The port, the role, the topic and the index of each partition that has an endpoint.
    pub endpoints: BTreeSet<(u16, Role, String, i32)>,
    endpoints_epoch: i32,
    pub stalled_until_ms: i64,
    /// When the coordinator last accepted a heartbeat.
    pub heard_ms: i64,
    /// `None` while the thread is not a member. Then its tasks do not count, because it is fenced.
    pub stored: Option<Stored>,
}

impl Thread {
    pub fn new(id: String, process: u16, app: App) -> Thread {
        Thread {
            id,
            process,
            app,
            epoch: EPOCH_JOIN,
            owned: BTreeSet::new(),
            told: BTreeSet::new(),
            reported: None,
            statuses: Vec::new(),
            endpoints: BTreeSet::new(),
            endpoints_epoch: -1,
            stalled_until_ms: 0,
            heard_ms: 0,
            stored: None,
        }
    }

    /// Whether the thread's process serves interactive queries. Its port is its number.
    pub fn has_endpoint(&self) -> bool {
        self.process > 0
    }

    /// Gives up the tasks that the last assignment does not have.
    pub fn revoke(&mut self) {
        self.owned.retain(|task| self.told.contains(task));
    }

    /// Gives up all tasks, and joins again with the next heartbeat.
    pub fn fenced(&mut self) {
        self.epoch = EPOCH_JOIN;
        self.told.clear();
        self.owned.clear();
    }

    /// The next heartbeat. It lists the tasks only if the coordinator may not know them.
    pub fn request(&mut self) -> StreamsGroupHeartbeatRequest {
        let mut request = StreamsGroupHeartbeatRequest {
            group_id: GROUP.to_owned(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            endpoint_information_epoch: self.endpoints_epoch,
            ..Default::default()
        };
        if self.epoch == EPOCH_JOIN {
            let endpoint = Endpoint { host: "host".to_owned(), port: self.process };
            request.user_endpoint = self.has_endpoint().then_some(endpoint);
            request.rebalance_timeout_ms = REBALANCE_MS as i32;
            request.topology = Some(self.app.topology());
            request.process_id = Some(format!("p{}", self.process));
            request.client_tags = Some(Vec::new());
            self.reported = None;
        }
        if self.reported.as_ref() != Some(&self.owned) {
            request.active_tasks = Some(self.list(Role::Active));
            request.standby_tasks = Some(self.list(Role::Standby));
            request.warmup_tasks = Some(Vec::new());
            self.reported = Some(self.owned.clone());
        }
        request
    }

    fn list(&self, role: Role) -> Vec<TaskIds> {
        let tasks: Vec<&Task> = self.owned.iter().filter(|task| task.role == role).collect();
        let lists = tasks.chunk_by(|a, b| a.subtopology == b.subtopology).map(|tasks| TaskIds {
            subtopology_id: tasks[0].subtopology.to_string(),
            partitions: tasks.iter().map(|task| task.partition).collect(),
        });
        lists.collect()
    }

    /// Takes a response without an error.
    pub fn accept(&mut self, response: StreamsGroupHeartbeatResponse) {
        assert!(response.member_epoch >= self.epoch.max(1), "a member's epoch only grows");
        self.epoch = response.member_epoch;
        self.statuses = response.status.iter().flatten().map(|it| it.status_code).collect();
        match (response.active_tasks, response.standby_tasks, response.warmup_tasks) {
            (Some(active), Some(standby), Some(_)) => {
                self.told =
                    tasks(Role::Active, &active).chain(tasks(Role::Standby, &standby)).collect();
                self.owned.extend(&self.told);
            }
            (None, None, None) => {}
            lists => panic!("a response has all lists of tasks or none: {lists:?}"),
        }
        self.endpoints_epoch = response.endpoint_information_epoch;
        let Some(endpoints) = response.partitions_by_user_endpoint else { return };
        self.endpoints.clear();
        for endpoint in endpoints {
            let port = endpoint.user_endpoint.port;
            let active = endpoint.active_partitions.iter().map(|it| (Role::Active, it));
            let standby = endpoint.standby_partitions.iter().map(|it| (Role::Standby, it));
            for (role, of) in active.chain(standby) {
                let entry = |partition: &i32| (port, role, of.topic.clone(), *partition);
                self.endpoints.extend(of.partitions.iter().map(entry));
            }
        }
    }
}

fn tasks(role: Role, lists: &[TaskIds]) -> impl Iterator<Item = Task> {
    lists.iter().flat_map(move |list| {
        let subtopology = list.subtopology_id.parse().expect("the id of a subtopology");
        list.partitions.iter().map(move |&partition| Task { role, subtopology, partition })
    })
}
