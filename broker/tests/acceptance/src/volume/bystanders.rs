//! The requests that a broker can answer from its memory and its page cache.

use std::net::SocketAddr;

use ringlog_client::requests;
use ringlog_loadgen::options::IsolationLevel::{ReadCommitted, ReadUncommitted};
use ringlog_testkit::{Failure, eventually, http};
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse, RESOURCE_TOPIC};
use ringlog_wire::api::{
    Api, add_offsets_to_txn, describe_cluster, describe_groups, describe_log_dirs,
    describe_producers, describe_quorum, end_txn, find_coordinator, heartbeat, init_producer_id,
    join_group, leave_group, list_groups, list_transactions, sync_group,
};
use ringlog_wire::message::Message;

use crate::broker::Setup;
use crate::cluster::harness::require;
use crate::connection::Connection;

/// A lagging consumer reads this many records behind the end. They are a few seconds old.
const LAG_RECORDS: i64 = 150;

/// A client that keeps sending one kind of request.
pub struct Bystander {
    /// Also the name of its topic, its group and its transactional id.
    pub name: &'static str,
    pub ask: fn(&mut BystanderClient) -> Result<(), Failure>,
}

pub const BYSTANDERS: &[Bystander] = &[
    Bystander { name: "connect", ask: |client| Connection::open(client.broker).map(drop) },
    Bystander { name: "describe", ask: BystanderClient::describe },
    Bystander { name: "log-dirs", ask: BystanderClient::describe_log_dirs },
    Bystander { name: "produce", ask: BystanderClient::produce },
    Bystander { name: "consume", ask: |client| client.produce_and_consume(1) },
    Bystander { name: "lag", ask: |client| client.produce_and_consume(LAG_RECORDS) },
    Bystander { name: "commit", ask: BystanderClient::commit },
    Bystander { name: "rebalance", ask: BystanderClient::rebalance },
    Bystander { name: "transaction", ask: BystanderClient::transaction },
    Bystander { name: "metrics", ask: |client| http::get(client.http, "/metrics").map(drop) },
];

/// The connection of one [`Bystander`].
pub struct BystanderClient {
    name: &'static str,
    connection: Connection,
    broker: SocketAddr,
    http: SocketAddr,
}

impl BystanderClient {
    /// Connects, and has the broker create all the files that the bystander's requests use.
    pub fn start(setup: &Setup<'_>, bystander: &Bystander) -> Result<BystanderClient, Failure> {
        let name = bystander.name;
        let mut connection = Connection::open(setup.address())?;
        connection.create(name, 1, "segment.bytes=1073741824")?;
        connection.await_coordinator(name, name)?;
        let (broker, http) = (setup.address(), setup.http_address());
        let mut client = BystanderClient { name, connection, broker, http };
        eventually(|| (bystander.ask)(&mut client))?;
        Ok(client)
    }

    fn call<Response: Message>(
        &mut self,
        api: &Api,
        request: &impl Message,
    ) -> Result<Response, Failure> {
        self.connection.call(api, request, self.name)
    }

    fn describe(&mut self) -> Result<(), Failure> {
        let name = self.name;
        self.connection.isr(name)?;
        self.connection.start_offset(name)?;
        let request = requests::describe_configs(RESOURCE_TOPIC, &[name], None);
        let _: DescribeConfigsResponse = self.call(&describe_configs::API, &request)?;
        let request = describe_cluster::DescribeClusterRequest::default();
        let _: describe_cluster::DescribeClusterResponse =
            self.call(&describe_cluster::API, &request)?;
        let _: describe_quorum::DescribeQuorumResponse =
            self.call(&describe_quorum::API, &requests::describe_quorum())?;
        let topic =
            describe_producers::TopicRequest { name: name.into(), partition_indexes: vec![0] };
        let request = describe_producers::DescribeProducersRequest { topics: vec![topic] };
        let _: describe_producers::DescribeProducersResponse =
            self.call(&describe_producers::API, &request)?;
        let request = list_groups::ListGroupsRequest::default();
        let _: list_groups::ListGroupsResponse = self.call(&list_groups::API, &request)?;
        let request = list_transactions::ListTransactionsRequest::default();
        let _: list_transactions::ListTransactionsResponse =
            self.call(&list_transactions::API, &request)?;
        Ok(())
    }

    fn describe_log_dirs(&mut self) -> Result<(), Failure> {
        let request =
            describe_log_dirs::DescribeLogDirsRequest { topics: None, include_growth: false };
        let _: describe_log_dirs::DescribeLogDirsResponse =
            self.call(&describe_log_dirs::API, &request)?;
        Ok(())
    }

    fn produce(&mut self) -> Result<(), Failure> {
        let refused = self.connection.write_to_each(self.name, &[0], -1)?;
        require(refused.is_empty(), "the record is refused")
    }

    /// Writes a record, and reads the last `records` of the topic.
    fn produce_and_consume(&mut self, records: i64) -> Result<(), Failure> {
        self.produce()?;
        let offset = (self.connection.end_offset(self.name, ReadCommitted)? - records).max(0);
        let data = self.connection.fetch(self.name, offset, ReadUncommitted, 1 << 20, 30_000)?;
        require(data.records.is_some_and(|bytes| !bytes.is_empty()), "the fetch has no records")
    }

    fn commit(&mut self) -> Result<(), Failure> {
        let offset = self.connection.committed(self.name, self.name)?;
        self.connection.commit(self.name, self.name, offset + 1, String::new())
    }

    /// Joins a group, gets its assignment, sends a heartbeat and leaves.
    fn rebalance(&mut self) -> Result<(), Failure> {
        let group_id = self.name.to_string();
        let request = join_group::JoinGroupRequest {
            group_id: group_id.clone(),
            session_timeout_ms: 60_000,
            rebalance_timeout_ms: 60_000,
            protocol_type: "bystander".into(),
            protocols: vec![join_group::JoinGroupRequestProtocol::default()],
            ..Default::default()
        };
        // Later versions need a second request for the member's id.
        let join_group::JoinGroupResponse { generation_id, member_id, .. } =
            self.call(&Api { max: 3, ..join_group::API }, &request)?;
        let request = sync_group::SyncGroupRequest {
            group_id: group_id.clone(),
            generation_id,
            member_id: member_id.clone(),
            ..Default::default()
        };
        let _: sync_group::SyncGroupResponse =
            self.call(&Api { max: 3, ..sync_group::API }, &request)?;
        let request = heartbeat::HeartbeatRequest {
            group_id: group_id.clone(),
            generation_id,
            member_id: member_id.clone(),
            group_instance_id: None,
        };
        let _: heartbeat::HeartbeatResponse = self.call(&heartbeat::API, &request)?;
        let request = describe_groups::DescribeGroupsRequest {
            groups: vec![group_id.clone()],
            ..Default::default()
        };
        let _: describe_groups::DescribeGroupsResponse =
            self.call(&describe_groups::API, &request)?;
        let request = leave_group::LeaveGroupRequest { group_id, member_id, members: Vec::new() };
        let _: leave_group::LeaveGroupResponse =
            self.call(&Api { max: 2, ..leave_group::API }, &request)?;
        Ok(())
    }

    /// Begins a transaction with the offsets of a group, and commits it.
    fn transaction(&mut self) -> Result<(), Failure> {
        let id = self.name;
        let request = requests::find_coordinator(find_coordinator::KEY_TRANSACTION, id);
        let _: find_coordinator::FindCoordinatorResponse =
            self.call(&find_coordinator::API, &request)?;
        // The markers of the last transaction may still be on their way.
        let init_producer_id::InitProducerIdResponse { producer_id, producer_epoch, .. } =
            eventually(|| {
                self.call(&init_producer_id::API, &requests::init_producer_id(Some(id), 60_000))
            })?;
        let request = add_offsets_to_txn::AddOffsetsToTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            group_id: id.into(),
        };
        let _: add_offsets_to_txn::AddOffsetsToTxnResponse =
            self.call(&add_offsets_to_txn::API, &request)?;
        let request = end_txn::EndTxnRequest {
            transactional_id: id.into(),
            producer_id,
            producer_epoch,
            committed: true,
        };
        let _: end_txn::EndTxnResponse = self.call(&Api { max: 4, ..end_txn::API }, &request)?;
        Ok(())
    }
}
