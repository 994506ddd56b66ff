//! Three nodes decide on states that are out of date, and append conditionally to one log. Appends
//! are delayed or lost, acknowledgements are lost, nodes restart, and the log is compacted.

use std::collections::BTreeMap;

use fastrand::Rng;

use super::{Log, Node, Words, request};
use crate::{
    ParserResults, RegisteredSchema, RegistryAction, RegistryRequest, RegistryWrite, SchemaId,
};

const SEEDS: u64 = 20;
const STEPS: usize = 3000;

#[derive(Default)]
struct Proposer {
    node: Node,
    request: Option<RegistryRequest>,
    findings: ParserResults,
}

/// An append on its way to the leader.
struct Append {
    proposer: usize,
    expected_end: i64,
    write: RegistryWrite,
}

#[derive(Default)]
struct World {
    log: Log,
    proposers: [Proposer; 3],
    in_flight: Vec<Append>,
    /// Reads every record before it can be compacted.
    witness: Node,
    /// The text of every id that was ever stored or answered.
    texts: BTreeMap<SchemaId, String>,
    conflicts: usize,
}

fn random_request(rng: &mut Rng) -> RegistryRequest {
    let subject = rng.char('a'..='c');
    let path = format!("/subjects/{subject}");
    let schema = format!(r#""schema":"{}""#, rng.u8(..40));
    let line = match rng.u8(..16) {
        0..5 => format!("POST {path}/versions {{{schema}}}"),
        5..7 => format!(r#"POST {path}/versions {{{schema},"id":{}}}"#, rng.u8(1..30)),
        7..10 => format!("DELETE {path}?permanent={}", rng.bool()),
        10..13 => format!("DELETE {path}/versions/latest?permanent={}", rng.bool()),
        13 => format!(r#"PUT /mode/{subject}?force=true {{"mode":"IMPORT"}}"#),
        14 => format!("DELETE /mode/{subject}"),
        _ => format!(r#"PUT /config/{subject} {{"compatibility":"NONE"}}"#),
    };
    request(&line).unwrap()
}

impl World {
    fn step(&mut self, rng: &mut Rng) {
        let index = rng.usize(..self.proposers.len());
        let proposer = &mut self.proposers[index];
        match rng.u8(..100) {
            0..40 => self.decide(index, rng),
            40..70 => self.deliver(rng),
            70..90 => proposer.node.read(&self.log, self.log.end),
            90..97 => proposer.node.read(&self.log, rng.i64(proposer.node.end..=self.log.end)),
            97..99 => *proposer = Proposer::default(),
            _ => self.compact(),
        }
    }

    fn decide(&mut self, index: usize, rng: &mut Rng) {
        let Proposer { node, request, findings } = &mut self.proposers[index];
        let current = request.get_or_insert_with(|| {
            *findings = ParserResults::default();
            random_request(rng)
        });
        match node.registry.handle(current, super::ANYBODY, findings) {
            Ok(RegistryAction::Ask(question)) => findings.learn(question, &mut Words).unwrap(),
            Ok(RegistryAction::Write(write)) => {
                self.in_flight.push(Append { proposer: index, expected_end: node.end, write });
            }
            Ok(RegistryAction::Response(response)) => {
                *request = None;
                self.observe(&response);
            }
            Err(_) => *request = None,
        }
    }

    fn deliver(&mut self, rng: &mut Rng) {
        let Some(index) = rng.choice(0..self.in_flight.len()) else { return };
        let Append { proposer, expected_end, write } = self.in_flight.swap_remove(index);
        let mut is_lost = || rng.u8(..5) == 0;
        if expected_end != self.log.end {
            self.conflicts += 1;
        } else if !is_lost() {
            self.log.append(write.records);
            if let Some(RegisteredSchema { id, schema, .. }) = self.observe(&write.response) {
                let found = self.witness.call(&mut self.log, &format!("GET /schemas/ids/{id}"));
                assert_eq!(found.unwrap()["schema"], schema.text);
            }
            if !is_lost() {
                self.proposers[proposer].request = None;
            }
        }
    }

    /// Checks the id in the answer to a registration.
    fn observe(&mut self, response: &str) -> Option<RegisteredSchema> {
        let registered: RegisteredSchema = serde_json::from_str(response).ok()?;
        let text = &registered.schema.text;
        let first = self.texts.entry(registered.id).or_insert_with(|| text.clone());
        assert_eq!(*first, *text, "the id {} has two schemas", registered.id);
        Some(registered)
    }

    /// Compacts the log, and checks that it still gives the same state.
    fn compact(&mut self) {
        const EVERYTHING: &str = "GET /schemas?deleted=true";
        let before = self.witness.call(&mut self.log, EVERYTHING);
        // A tombstone stays until the nodes that have begun to read have seen it.
        let positions = self.proposers.iter().map(|it| it.node.end).filter(|end| *end > 0);
        self.log.compact(positions.min().unwrap_or(self.log.end));
        let mut fresh = Node::default();
        assert_eq!(fresh.call(&mut self.log, EVERYTHING), before);
        assert_eq!(fresh.registry.statistics(), self.witness.registry.statistics());
    }
}

#[test]
fn no_id_is_given_to_two_schemas() {
    let mut conflicts = 0;
    let mut retired = 0;
    for seed in 0..SEEDS {
        println!("seed {seed}");
        let mut rng = Rng::with_seed(seed);
        let mut world = World::default();
        for _ in 0..STEPS {
            world.step(&mut rng);
        }
        world.compact();
        conflicts += world.conflicts;
        retired += world.texts.len() - world.witness.registry.statistics().schemas;
    }
    println!("{conflicts} appends met a conflict, and {retired} ids were retired");
    assert!(conflicts > 1000);
    assert!(retired > 100);
}
