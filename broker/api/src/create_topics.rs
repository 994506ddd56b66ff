//! CreateTopics · key 19, on a broker.
//!
//! The controller decides, but it does not know the brokers' memory. So the broker first takes out
//! the topics whose `max.message.bytes` it could not serve.

use std::collections::BTreeMap;

use ringlog_metadata::access::Principal;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{
    CreatableTopic, CreatableTopicResult, CreateTopicsRequest, CreateTopicsResponse,
};

use super::{Outcome, Request, World, forward, screens};
use crate::right;
use crate::right::Screened;

/// Forwards a CreateTopics request.
pub fn handle(world: &World, request: &Request<'_>, mut body: CreateTopicsRequest) -> Outcome {
    if *request.principal == Principal::OWN_NODE {
        return forward::create_as_broker(request, body);
    }
    let refusal = |topic: &CreatableTopic| {
        let setting = topic.configs.iter().rfind(|it| it.name == "max.message.bytes")?;
        let why = world.config.check_batch_limit(&setting.name, setting.value.as_ref()?).err()?;
        // Applications create their topics at every start, and expect TOPIC_ALREADY_EXISTS.
        world
            .image
            .topic_named(&topic.name)
            .is_none()
            .then(|| (topic.name.clone(), why.to_string()))
    };
    let refused: BTreeMap<String, String> = body.topics.iter().filter_map(refusal).collect();
    if refused.is_empty() {
        // This API's limit in `crate::cost` is lower than the limit for forwarding.
        return forward::handle_decoded(request, forward::refusals::of_create_topics(body));
    }
    body.topics.retain(|topic| !refused.contains_key(&topic.name));
    let add_refused = |response: &mut CreateTopicsResponse| {
        response.topics.extend(refused.into_iter().map(|(name, why)| CreatableTopicResult {
            name,
            error_code: ErrorCode::InvalidConfig,
            error_message: Some(why),
            ..Default::default()
        }));
    };
    match screens::screened(request, &body, add_refused) {
        Ok(Screened { body, complete }) => {
            right::completed(forward::handle(&Request { body: &body, ..*request }), complete)
        }
        Err(error) => Outcome::malformed(request.api, error),
    }
}
