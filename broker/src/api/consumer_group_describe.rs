//! ConsumerGroupDescribe · key 69 · v0–1
//!
//! v1: which protocol each member speaks (KIP-848, KIP-1099; rule 75 of `wire/PROTOCOL.md`).

use ringlog_machines::coordinator::{Answer, CoordinatorRequest, Kind};
use ringlog_machines::group::{Event, Response};
use ringlog_machines::metadata::features::GROUP_VERSION;
use ringlog_wire::api::consumer_group_describe::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DescribedGroup,
};
use ringlog_wire::error::ErrorCode;

use super::coordinators::{IDS_MAX, each_once};
use super::outcome::Weight;
use super::{Outcome, Request, World, operations};

/// Answers a ConsumerGroupDescribe request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match ConsumerGroupDescribeRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    if view.group_ids.len() > IDS_MAX {
        return Outcome::Close(format!("ConsumerGroupDescribe names more than {IDS_MAX} groups"));
    }
    let with_operations = view.include_authorized_operations;
    let ids = each_once(view.group_ids);
    if world.image.feature_level(GROUP_VERSION) == 0 {
        let groups = ids.into_iter().map(|id| refused(id, ErrorCode::UnsupportedVersion)).collect();
        let refusal = ConsumerGroupDescribeResponse { throttle_time_ms: 0, groups };
        return Outcome::Reply(request.reply_to().answer(&refusal));
    }
    let subrequests = ids.clone().into_iter().map(|id| {
        let asked = id.clone();
        let event = move |to| Event::ConsumerDescribe { to, group_id: id };
        (asked, CoordinatorRequest::Group(Box::new(event)))
    });
    let respond = move |answers: Vec<_>| {
        let each = ids.into_iter().zip(answers).map(|(id, answer)| match answer {
            Ok(Answer::Group(Response::ConsumerDescribe(told))) => told,
            Ok(_) => unreachable!("a coordinator answers what it is asked"),
            Err(code) => refused(id, code),
        });
        let mut groups: Vec<DescribedGroup> = each.collect();
        if with_operations {
            let known = groups.iter_mut().filter(|group| group.error_code.is_none());
            known.for_each(|group| group.authorized_operations = operations::GROUP);
        }
        ConsumerGroupDescribeResponse { throttle_time_ms: 0, groups }
    };
    request.call_coordinators(world, Kind::Groups, subrequests, Weight::LargeAnswers, respond)
}

/// The result for a group whose coordinator could not answer.
fn refused(group_id: String, error_code: ErrorCode) -> DescribedGroup {
    DescribedGroup { group_id, error_code, ..DescribedGroup::default() }
}
