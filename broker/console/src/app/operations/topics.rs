//! The operations that describe and change one topic.

use ringlog_client::{
    Admin, Error, NewMessage, NewTopic, RecordsToDelete, StartPosition, TopicDescription,
    trim_remarks,
};
use ringlog_metadata::access::Resource;
use ringlog_metadata::internal_topics::dependents_of;
use serde::{Deserialize, Serialize};

use super::{ConsoleCall, OperationResult, json};
use crate::app::problem::parse;

/// The topic that the user has seen.
#[derive(Deserialize)]
struct SeenTopic {
    name: String,
    id: Option<String>,
}

impl SeenTopic {
    /// Fails if another topic has taken the name meanwhile.
    fn check(&self, admin: &mut Admin) -> Result<(), Error> {
        match &self.id {
            Some(id) if *id != admin.describe_topic(&self.name)?.id => Err(Error::invalid(
                "The topic was deleted and created again. Close this dialog, and look at it first.",
            )),
            _ => Ok(()),
        }
    }
}

pub(super) fn describe(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Serialize)]
    struct Described {
        #[serde(flatten)]
        topic: TopicDescription,
        dependents: Option<&'static str>,
    }
    let name: String = call.parameter("name")?;
    json(Described { topic: admin.describe_topic(&name)?, dependents: dependents_of(&name) })
}

pub(super) fn create(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let topic: NewTopic = parse(call.body)?;
    call.audited("create-topic", &Resource::topic(&topic.name), admin.create_topic(&topic))
}

pub(super) fn grow(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Growth {
        #[serde(flatten)]
        topic: SeenTopic,
        partitions: i32,
    }
    let Growth { topic, partitions } = parse(call.body)?;
    let added = topic.check(admin).and_then(|()| admin.add_partitions(&topic.name, partitions));
    call.audited("add-partitions", &Resource::topic(&topic.name), added.map(drop))
}

pub(super) fn delete(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let topic: SeenTopic = parse(call.body)?;
    let deleted = topic.check(admin).and_then(|()| admin.delete_topic(&topic.name));
    call.audited("delete-topic", &Resource::topic(&topic.name), deleted)
}

pub(super) fn plan_trim(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Wish {
        name: String,
        partitions: Vec<i32>,
        first_kept: StartPosition,
    }
    let Wish { name, partitions, first_kept } = parse(call.body)?;
    let plan = admin.plan_trim(&name, &partitions, first_kept.clone())?;
    json(serde_json::json!({ "remarks": trim_remarks(&plan, &first_kept), "plan": plan }))
}

/// Deletes exactly the messages that the user has seen in the preview.
pub(super) fn trim(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Plan {
        #[serde(flatten)]
        topic: SeenTopic,
        plan: Vec<RecordsToDelete>,
    }
    let Plan { topic, plan } = parse(call.body)?;
    let trimmed = topic.check(admin).and_then(|()| admin.trim(&topic.name, &plan));
    call.audited("delete-records", &Resource::topic(&topic.name), trimmed)
}

/// Plain text would stop the consumers of a topic that has a schema. So it is encoded, or refused.
pub(super) fn produce(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Typed {
        topic: String,
        partition: Option<i32>,
        key: Option<String>,
        value: Option<String>,
        #[serde(default)]
        headers: Vec<(String, String)>,
        #[serde(default)]
        is_raw: bool,
    }
    let Typed { topic, partition, key, value, headers, is_raw } = parse(call.body)?;
    let headers = headers.into_iter().map(|(name, value)| (name, Some(value.into()))).collect();
    let key = key.map(String::into_bytes);
    let value = value.map(String::into_bytes);
    let mut message = NewMessage { partition, key, value, headers, timestamp: None };
    if !is_raw {
        let encoded = call.encoders(&topic).and_then(|encoders| encoders.encode(message));
        message = encoded.map_err(|error| error.about("the topic's schema"))?;
    }
    call.audited("produce", &Resource::topic(&topic), admin.produce(&topic, message))
}
