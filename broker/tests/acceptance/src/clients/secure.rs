//! `cargo acceptance clients --secure`: each client with TLS and with each SASL mechanism, and with
//! credentials and rights that the broker must refuse.
//!
//! The checks are defined here. A client's program only makes *attempts* to write or to read one
//! record, and says how each has ended. `broker/tests/clients/README.md` describes that interface.

mod site;

use std::fmt::Write as _;

use ringlog_testkit::Failure;
use ringlog_testkit::workspace::Workspace;

pub use self::site::Site;
use self::site::{Login, Rights};
use super::install::{self, KAFKA_CLI};
use super::program::{self, CheckResults, Line, Outcome, Program, Visit};
use crate::broker::Kind;
use crate::connection::Connection;

const PRODUCE: &[&str] = &["produce"];
const CONSUME: &[&str] = &["consume"];
const BOTH: &[&str] = &["produce", "consume"];

const PLAIN: Login = Login::Password("PLAIN", site::USER, site::PASSWORD);
const SCRAM_256: &str = "SCRAM-SHA-256";
const SCRAM_512: &str = "SCRAM-SHA-512";

/// A check's name, how the client logs in, what it may do, and what it attempts.
struct Case(&'static str, Login, Rights, &'static [&'static str]);

/// The checks in report order. Every attempt of the family `refusals` must fail.
#[rustfmt::skip]
const CASES: [Case; 13] = [
    Case("tls/server", Login::Anonymous, Rights::All, BOTH),
    Case("tls/certificate", Login::Certificate, Rights::All, BOTH),
    Case("sasl/plain", PLAIN, Rights::All, BOTH),
    Case("sasl/scram-sha-256",
        Login::Password(SCRAM_256, site::USER, site::PASSWORD), Rights::All, BOTH),
    Case("sasl/scram-sha-512",
        Login::Password(SCRAM_512, site::USER, site::PASSWORD), Rights::All, BOTH),
    Case("sasl/oauthbearer", Login::Token(site::VALID_TOKEN), Rights::All, BOTH),
    Case("refusals/plain", Login::Password("PLAIN", site::USER, "wrong"), Rights::All, PRODUCE),
    Case("refusals/scram", Login::Password(SCRAM_256, site::USER, "wrong"), Rights::All, PRODUCE),
    Case("refusals/user", Login::Password(SCRAM_512, "nobody", "wrong"), Rights::All, PRODUCE),
    Case("refusals/token", Login::Token(site::FOREIGN_TOKEN), Rights::All, PRODUCE),
    Case("refusals/topic", PLAIN, Rights::NoTopic, BOTH),
    Case("refusals/operation", PLAIN, Rights::DescribeTopic, BOTH),
    Case("refusals/group", PLAIN, Rights::NoGroup, CONSUME),
];

/// The names of the checks, in report order.
pub fn checks() -> impl Iterator<Item = &'static str> {
    CASES.iter().map(|case| case.0)
}

impl Case {
    fn is_refusal(&self) -> bool {
        program::family_of(self.0) == "refusals"
    }

    /// A name that no other client and no other check uses.
    fn own_name(&self, client: &str) -> String {
        format!("{client}-{}", self.0.replace('/', "-"))
    }

    /// Why a client cannot run this check against this broker.
    fn absence(&self, client: &str, kind: &Kind) -> Option<&'static str> {
        match (client, self.1) {
            ("kcat", Login::Token(_)) => Some("kcat makes only unsigned tokens"),
            ("kcat", Login::Password(SCRAM_256 | SCRAM_512, _, site::PASSWORD))
                if *kind == Kind::Kafka =>
            {
                Some("Kafka refuses the SCRAM nonce of librdkafka before 2.6.1")
            }
            _ => None,
        }
    }

    /// Judges the outcomes of this check's attempts, which wrote `value`.
    fn judge(&self, outcomes: &[String], value: &str) -> Line {
        let successes = ["written".to_string(), format!("read {value}")];
        let is_kept = if self.is_refusal() {
            outcomes.iter().all(|it| it != "written" && !it.starts_with("read "))
        } else {
            outcomes == successes
        };
        let check = self.0.to_string();
        let answer = outcomes.join(", ");
        if is_kept {
            Line { check, result: Outcome::Pass, detail: String::new(), answer }
        } else {
            program::failed(&check, &answer)
        }
    }
}

/// Runs the wanted checks with one client.
pub fn run(
    workspace: &Workspace,
    site: &Site,
    program: &Program,
    visit: &Visit<'_>,
) -> CheckResults {
    let mut lines = Vec::new();
    let mut cases = Vec::new();
    for case in CASES.iter().filter(|case| visit.wants(case.0)) {
        let check = case.0.to_string();
        let answer = String::new();
        match case.absence(program.name, &site.kind) {
            Some(why) => {
                lines.push(Line { check, result: Outcome::Absent, detail: why.into(), answer });
            }
            None => cases.push(case),
        }
    }
    match attempt(workspace, site, program, visit, &cases) {
        Ok(judged) => lines.extend(judged),
        Err(why) => lines.extend(cases.iter().map(|it| program::failed(it.0, &why.to_string()))),
    }
    lines.into_iter().map(|line| (line.check.clone(), line)).collect()
}

fn attempt(
    workspace: &Workspace,
    site: &Site,
    program: &Program,
    visit: &Visit<'_>,
    cases: &[&Case],
) -> Result<Vec<Line>, Failure> {
    let mut admin = Connection::open(visit.address)?;
    let mut attempts = String::new();
    let is_java = ["java", KAFKA_CLI].contains(&program.name);
    for case in cases {
        let name = case.own_name(program.name);
        let Case(_, login, rights, actions) = case;
        let (topic, group) = rights.topic_and_group(&name);
        admin.create(&topic, 1, "")?;
        if case.is_refusal() {
            // A consumer that is wrongly let in must find something.
            admin.write_to_each(&topic, &[0], -1)?;
        }
        let settings = site.client_file(&name, *login, is_java)?;
        for action in *actions {
            writeln!(attempts, "{action}\t{topic}\t{group}\t{settings}")?;
        }
    }
    let file = visit.folder.join(format!("{}.attempts", program.name));
    ringlog_testkit::process::write_file(&file, attempts.as_bytes())?;
    let mut command = install::attempts_command(workspace, program);
    command.extend(["--attempts".into(), file.display().to_string()]);
    let (text, ended) = program::output_of(program.name, &command, visit.folder)?;
    ended?;
    let mut outcomes = text.lines().filter_map(|line| line.strip_prefix("outcome: "));
    let judge = |case: &&Case| {
        let own: Vec<String> = outcomes.by_ref().take(case.3.len()).map(String::from).collect();
        if own.len() == case.3.len() {
            case.judge(&own, &case.2.topic_and_group(&case.own_name(program.name)).0)
        } else {
            program::failed(case.0, "said nothing of it")
        }
    };
    Ok(cases.iter().map(judge).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_must_carry_the_record_and_a_refusal_must_not() {
        let login = &CASES[0];
        let refusal = &CASES[10];
        for (case, outcomes, result) in [
            (login, ["written", "read v"], Outcome::Pass),
            (login, ["written", "read other"], Outcome::Fail),
            (login, ["Refused", "Refused"], Outcome::Fail),
            (refusal, ["Refused", "Refused"], Outcome::Pass),
            (refusal, ["written", "Refused"], Outcome::Fail),
            (refusal, ["Refused", "read value"], Outcome::Fail),
        ] {
            assert_eq!(case.judge(&outcomes.map(String::from), "v").result, result, "{outcomes:?}");
        }
    }
}
