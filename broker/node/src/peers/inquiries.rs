//! Asks the coordinators of another broker about open transactions (`broker/KRAFT.md` F3).
//!
//! The questions are a tagged field of ListTransactions. An Apache broker ignores them and lists
//! the producers' transactional ids, so a DescribeTransactions request follows.

use ringlog_coordinators::txn::settle::OpenTxnFinding;
use ringlog_wire::api::Api;
use ringlog_wire::api::describe_transactions::{
    self, DescribeTransactionsRequest, DescribeTransactionsResponse,
};
use ringlog_wire::api::list_transactions::{
    self, ListTransactionsRequest, ListTransactionsResponse,
};

use super::transactions::PeerCall;
use crate::context::Context;
use crate::message::BusMessage;
use crate::message::event::{ListedInquiry, ShardEvent, TxnInquiry};

impl PeerCall for TxnInquiry {
    const API: &'static Api = &list_transactions::API;
    type Request = ListTransactionsRequest;
    type Response = ListTransactionsResponse;
    /// Each request carries one call.
    type Key = ();

    fn key(&self) {}

    fn request(calls: &[&TxnInquiry]) -> ListTransactionsRequest {
        let TxnInquiry { questions, coordinators, .. } = calls[0];
        ListTransactionsRequest {
            producer_id_filters: questions.iter().map(|it| it.producer_id).collect(),
            questions: questions.clone(),
            coordinators: coordinators.clone(),
            ..Default::default()
        }
    }

    fn on_response(self, cx: &mut Context<'_>, response: &ListTransactionsResponse) {
        if !response.error_code.is_none() {
            self.fail(cx);
        } else if response.findings.is_empty() {
            let listed = response.transaction_states.clone();
            cx.emit(ShardEvent::DescribeListed(ListedInquiry { inquiry: self, listed }));
        } else {
            let findings = response.findings.iter().map(|it| OpenTxnFinding::from_id(*it));
            cx.post(cx.metadata.shard, BusMessage::findings(self.caller, findings.collect()));
        }
    }

    fn fail(self, cx: &mut Context<'_>) {
        cx.post(cx.metadata.shard, BusMessage::findings(self.caller, Vec::new()));
    }
}

impl PeerCall for ListedInquiry {
    const API: &'static Api = &describe_transactions::API;
    type Request = DescribeTransactionsRequest;
    type Response = DescribeTransactionsResponse;
    /// Each request carries one call.
    type Key = ();

    fn key(&self) {}

    fn request(calls: &[&ListedInquiry]) -> DescribeTransactionsRequest {
        let ids = calls[0].listed.iter().map(|it| it.transactional_id.clone());
        DescribeTransactionsRequest { transactional_ids: ids.map(String::from).collect() }
    }

    fn on_response(self, cx: &mut Context<'_>, response: &DescribeTransactionsResponse) {
        let findings = self.inquiry.questions.iter().map(|question| {
            let mut states = response.transaction_states.iter();
            match self.listed.iter().find(|it| it.producer_id == question.producer_id) {
                None => OpenTxnFinding::Unproven,
                Some(listed) => states
                    .find(|it| it.transactional_id == listed.transactional_id)
                    .map_or(OpenTxnFinding::NoResponse, |it| {
                        OpenTxnFinding::of_description(question, it)
                    }),
            }
        });
        cx.post(cx.metadata.shard, BusMessage::findings(self.inquiry.caller, findings.collect()));
    }
}
