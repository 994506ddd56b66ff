//! The requests about mirrors, which the commands, the console and the agents share.

use std::collections::BTreeMap;

use ringlog_client::{Admin, BootstrapServers, Error, ErrorKind, Result, check};
use ringlog_metadata::mirror::{self, BrokerReport, MirrorChange};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::message::Message;
use ringlog_wire::mirror::{
    ALTER, AlterMirrorRequest, AlterMirrorResponse, CLIENT_ID, DESCRIBE, DescribeMirrorsRequest,
    DescribeMirrorsResponse,
};

use crate::status::MirrorStatus;

/// The brokers of a cluster.
pub trait Cluster {
    /// The ids of the running brokers.
    ///
    /// # Errors
    /// No broker answers.
    fn broker_ids(&mut self) -> Result<Vec<i32>>;

    /// Sends a request to the broker with this id, or to the usual one.
    ///
    /// # Errors
    /// The broker does not answer, or lacks the API.
    fn ask<R: Message>(
        &mut self,
        broker: Option<i32>,
        api: &Api,
        request: &impl Message,
    ) -> Result<R>;
}

impl Cluster for Admin {
    fn broker_ids(&mut self) -> Result<Vec<i32>> {
        self.running_brokers()
    }

    fn ask<R: Message>(
        &mut self,
        broker: Option<i32>,
        api: &Api,
        request: &impl Message,
    ) -> Result<R> {
        match broker {
            Some(id) => self.call_at(id, api, request),
            None => self.call(api, request),
        }
    }
}

/// Connects to a cluster as the client to which its brokers name the APIs for mirrors.
///
/// # Errors
/// As for [`Admin::connect`].
pub fn connect(bootstrap: &BootstrapServers) -> Result<Admin> {
    Admin::connect(&bootstrap.clone().with_client_id(CLIENT_ID))
}

fn explain(error: Error) -> Error {
    if error.code != Some(ErrorCode::UnsupportedVersion) {
        return error;
    }
    Error::refused(
        "this broker has no mirrors. Give --bootstrap-server the Ringlog cluster that gets the \
         copy, and the other cluster as --source",
    )
}

/// Names the `right` that a refused request needs.
fn check_right(code: ErrorCode, right: &str) -> Result<()> {
    if code != ErrorCode::ClusterAuthorizationFailed {
        return Ok(());
    }
    check(code, &Some(format!("this needs the right {right} on the cluster")))
}

/// Has the controller change the mirror `name`.
///
/// # Errors
/// The controller refuses, or the caller lacks Alter on the cluster.
pub fn alter(cluster: &mut impl Cluster, name: &str, change: &MirrorChange) -> Result<()> {
    let request =
        AlterMirrorRequest { name: name.into(), change: mirror::encode(change).into_bytes() };
    let response: AlterMirrorResponse = cluster.ask(None, &ALTER, &request).map_err(explain)?;
    check_right(response.error_code, "Alter")?;
    check(response.error_code, &response.error_message)
}

fn describe(
    cluster: &mut impl Cluster,
    broker: Option<i32>,
    name: Option<&str>,
) -> Result<BTreeMap<String, BrokerReport>> {
    let request = DescribeMirrorsRequest { name: name.map(String::from) };
    let response: DescribeMirrorsResponse =
        cluster.ask(broker, &DESCRIBE, &request).map_err(explain)?;
    check_right(response.error_code, "Describe")?;
    check(response.error_code, &None)?;
    serde_json::from_slice(&response.reports).map_err(|error| {
        Error::new(ErrorKind::Other, format!("a broker's report is invalid: {error}"))
    })
}

fn statuses(cluster: &mut impl Cluster, name: Option<&str>) -> Result<Vec<MirrorStatus>> {
    // The usual broker has applied this client's own changes, so its metadata counts.
    let first = describe(cluster, None, name)?;
    let mut mirrors =
        Vec::from_iter(first.into_iter().map(|(name, report)| MirrorStatus::new(name, report)));
    if mirrors.is_empty() {
        return Ok(mirrors);
    }
    let brokers = cluster.broker_ids()?;
    for id in brokers.iter().filter(|_| brokers.len() > 1) {
        // The partitions of a broker that does not answer have no report, and the status says so.
        let mut reports = describe(cluster, Some(*id), name).unwrap_or_default();
        for mirror in &mut mirrors {
            if let Some(report) = reports.remove(&mirror.name) {
                mirror.add(report.partitions, report.agent);
            }
        }
    }
    Ok(mirrors)
}

/// The status of all mirrors, sorted by name.
///
/// # Errors
/// No broker answers, or the caller lacks Describe on the cluster.
pub fn list(cluster: &mut impl Cluster) -> Result<Vec<MirrorStatus>> {
    statuses(cluster, None)
}

/// The status of the mirror `name`.
///
/// # Errors
/// As for [`list`], or the mirror does not exist.
pub fn status(cluster: &mut impl Cluster, name: &str) -> Result<MirrorStatus> {
    statuses(cluster, Some(name))?.pop().ok_or_else(|| {
        Error::not_found(format!(
            "mirror {name} does not exist; `ringlog mirror list` shows all mirrors"
        ))
    })
}
