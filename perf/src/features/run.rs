//! Takes one broker through the steps of one scenario, at one size.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_loadgen::interrupt;
use ringlog_testkit::process::{Server, tail};
use ringlog_testkit::{Failure, TemporaryFolder, now_ms};

use super::broker::{Broker, Programs};
use super::client::Client;
use super::connection::TIMEOUT;
use super::meter::{Measurement, Meter};
use super::report::{Pass, Report};
use super::scenario::{Action, Condition, Role, Route, Scenario, Step, TextCondition, Transition};
use super::template::{Scalar, Template, Variables};
use super::{command, cpu, http, probe};

/// The first pause between two checks of a condition. The pauses grow, so that the checks cost the
/// broker little.
const POLL_PAUSE_MIN: Duration = Duration::from_millis(50);
const POLL_PAUSE_MAX: Duration = Duration::from_millis(500);
/// A warm-up repeats a case that only reads for this long, so that Kafka compiles its code.
const READ_WARM_UP: Duration = Duration::from_millis(200);

/// One pass through a scenario.
pub struct Run<'a, 's> {
    programs: &'a Programs,
    scenario: &'s Scenario,
    pass: Pass,
    variables: Variables,
    agent: ureq::Agent,
    peer: Option<Broker<'a>>,
    folder: TemporaryFolder,
}

/// A broker with the run's connections to it.
struct Target<'a, 'b> {
    broker: &'b mut Broker<'a>,
    client: Client,
}

impl<'a, 's> Run<'a, 's> {
    /// Prepares a run. `n` is the usual size.
    pub fn new(
        programs: &'a Programs,
        scenario: &'s Scenario,
        pass: Pass,
        n: i64,
    ) -> Result<Self, Failure> {
        let (folder, number) = programs.new_folder()?;
        let mut variables = Variables::default();
        variables.n = n * pass.size().factor();
        variables.set("p", format!("r{number:04}-"));
        variables.set("dir", folder.path().display());
        variables.set("tls_config", programs.tls.client_file.display());
        variables.set("now", now_ms());
        let peer = scenario.peer.then(|| Broker::peer(programs)).transpose()?;
        if let Some(peer) = &peer {
            variables.set("peer", peer.addresses.plain);
            variables.set("peer_http", peer.addresses.http);
        }
        Ok(Self { programs, scenario, pass, variables, agent: http::agent(), peer, folder })
    }

    /// Starts a Ringlog with the scenario's flags.
    pub fn start_ringlog(&self) -> Result<Broker<'a>, Failure> {
        let flags = self.scenario.flags.iter().map(|flag| flag.text(&self.variables));
        Broker::ringlog(self.programs, &self.scenario.settings, flags.collect::<Result<_, _>>()?)
    }

    /// Runs the steps, and gives each measurement to `report`. It ends at the first failure.
    pub fn all_steps(
        &mut self,
        broker: &mut Broker<'a>,
        report: &mut Report,
    ) -> Result<(), Failure> {
        self.variables.set("broker", broker.addresses.plain);
        self.variables.set("sasl", broker.addresses.sasl);
        self.variables.set("tls", broker.addresses.tls);
        self.variables.set("http", broker.addresses.http);
        self.variables.set("controller_port", broker.addresses.controller.port());
        self.variables.set("data", broker.data_directory().display());
        let is_kafka = broker.is_kafka();
        let mut main = self.target(broker)?;
        let mut peer_broker = self.peer.take();
        let mut peer = peer_broker.as_mut().map(|broker| self.target(broker)).transpose()?;
        if self.pass == Pass::Probe {
            self.step(&toml::from_str(probe::SET_UP)?, Role::Untimed, &mut main, None)?;
        }
        for (index, step) in self.scenario.steps.iter().enumerate() {
            if interrupt::was_asked() {
                return Err("the run was interrupted".into());
            }
            let role = match if is_kafka { step.on_kafka() } else { step.on_ringlog() } {
                Role::Skipped => continue,
                Role::Timed if self.pass == Pass::WarmUp => Role::Untimed,
                role => role,
            };
            let outcome = match peer.as_mut().filter(|_| step.on_peer) {
                Some(peer) => self.step(step, role, peer, Some(main.broker)),
                None => self.step(step, role, &mut main, None),
            };
            match outcome {
                Ok(Some(measurement)) => report.record(index, self.pass, measurement),
                Ok(None) => {}
                Err(failure) => {
                    // If the broker has crashed, its log says more than the broken connection.
                    let failure = main.broker.check_health().err().unwrap_or(failure);
                    let name = step.name.clone().unwrap_or_else(|| format!("step {}", index + 1));
                    let Variables { n, i, .. } = self.variables;
                    return Err(format!("{name}, at n = {n} and i = {i}: {failure}").into());
                }
            }
        }
        Ok(())
    }

    fn target<'b>(&self, broker: &'b mut Broker<'a>) -> Result<Target<'a, 'b>, Failure> {
        Ok(Target { client: Client::new(broker.addresses, self.programs.tls_client()?), broker })
    }

    /// Runs a step against `target`. `measured` is the broker under test, if that is another one.
    fn step(
        &mut self,
        step: &Step,
        role: Role,
        target: &mut Target<'a, '_>,
        measured: Option<&Broker<'a>>,
    ) -> Result<Option<Measurement>, Failure> {
        self.variables.begin_step();
        let times = step.times.value(&self.variables)?;
        let mut conversation = match &step.action {
            Action::Requests(route, calls) => {
                Some(target.client.prepare(route, calls, times, &self.variables)?)
            }
            _ => None,
        };
        let mut meter = None;
        if role == Role::Timed {
            let broker = measured.unwrap_or(target.broker);
            let stays_up = broker.is_running() && !matches!(step.action, Action::Broker(_));
            meter = Some(Meter::start(broker, self.pass == Pass::Probe && stays_up)?);
        } else if let Some(conversation) = &mut conversation {
            conversation.wait_until_ready();
        }

        let mut command_time = Duration::ZERO;
        if let Some(mut conversation) = conversation {
            let repeat_until = Instant::now() + READ_WARM_UP;
            let repeats =
                self.pass == Pass::WarmUp && step.name.is_some() && step.action.only_reads();
            conversation.run(times, &mut self.variables)?;
            while repeats && Instant::now() < repeat_until {
                conversation.run(times, &mut self.variables)?;
            }
        } else {
            for i in 0..times {
                self.variables.i = i;
                command_time += self.act(&step.action, target)?;
            }
        }
        if let Some(condition) = &step.until {
            self.await_condition(condition, target)?;
        }
        let broker = measured.unwrap_or(target.broker);
        meter.map(|meter| meter.finish(broker, command_time)).transpose()
    }

    /// Runs an action once. Returns the CPU time of its command.
    fn act(&mut self, action: &Action, target: &mut Target<'a, '_>) -> Result<Duration, Failure> {
        let variables = &mut self.variables;
        match action {
            Action::Command(call) => {
                let before = cpu::of_ended_children()?;
                let folder = self.folder.path();
                let output = command::run(call, self.programs, target.broker, folder, variables)?;
                // Kafka's tool has an output of its own.
                if !(target.broker.is_kafka() && call.kafka_command.is_some()) {
                    accept(&output, call.contains.as_ref(), &call.save, variables)?;
                }
                return Ok(cpu::of_ended_children()? - before);
            }
            Action::Http(call) => {
                let output =
                    http::call(&self.agent, target.broker.addresses.http, call, variables)?;
                accept(&output, call.contains.as_ref(), &call.save, variables)?;
            }
            Action::Broker(transition) => {
                target.client.disconnect();
                self.agent = http::agent();
                match transition {
                    Transition::Start => target.broker.start_if_stopped()?,
                    Transition::Stop => target.broker.end(Server::stop)?,
                    Transition::Kill => target.broker.end(Server::kill)?,
                }
            }
            Action::File(content) => {
                let path = self.folder.path().join(content.file.text(variables)?);
                fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
                fs::write(path, command::text_of(&content.input, variables)?)?;
            }
            Action::Requests(..) | Action::Nothing => {}
        }
        Ok(Duration::ZERO)
    }

    fn await_condition(
        &mut self,
        condition: &Condition,
        target: &mut Target<'a, '_>,
    ) -> Result<(), Failure> {
        let deadline = Instant::now() + TIMEOUT;
        let mut pause = POLL_PAUSE_MIN;
        while let Err(failure) = self.check(condition, target) {
            target.broker.check_health()?;
            if Instant::now() > deadline || interrupt::was_asked() {
                return Err(format!("`until` does not hold after {TIMEOUT:?}: {failure}").into());
            }
            sleep(pause);
            pause = POLL_PAUSE_MAX.min(pause * 3 / 2);
        }
        Ok(())
    }

    /// Fails with the reason why a condition does not hold yet.
    fn check(&mut self, condition: &Condition, target: &mut Target<'a, '_>) -> Result<(), Failure> {
        let variables = &mut self.variables;
        match condition {
            Condition::Request(call) => {
                let calls = std::slice::from_ref(call);
                target.client.prepare(&Route::default(), calls, 1, variables)?.run(1, variables)
            }
            Condition::Command(call, text) => {
                let folder = self.folder.path();
                let output = command::run(call, self.programs, target.broker, folder, variables)?;
                check_text(&output, text, variables)
            }
            Condition::Http(..) if target.broker.is_kafka() => Ok(()),
            Condition::Http(call, text) => {
                let output =
                    http::call(&self.agent, target.broker.addresses.http, call, variables)?;
                check_text(&output, text, variables)
            }
        }
    }
}

fn check_text(
    output: &str,
    text: &TextCondition,
    variables: &mut Variables,
) -> Result<(), Failure> {
    if let Some(lacks) = &text.lacks {
        let unwanted = lacks.text(variables)?;
        if output.contains(&unwanted) {
            return Err(format!("the output has `{unwanted}`").into());
        }
    }
    accept(output, text.contains.as_ref(), &BTreeMap::new(), variables)
}

/// Checks the output of a command or an HTTP call, and saves values from its JSON.
fn accept(
    output: &str,
    contains: Option<&Template>,
    save: &BTreeMap<String, String>,
    variables: &mut Variables,
) -> Result<(), Failure> {
    if let Some(contains) = contains {
        let wanted = contains.text(variables)?;
        if !output.contains(&wanted) {
            return Err(format!("the output lacks `{wanted}`. It ends:\n{}", tail(output)).into());
        }
    }
    for (name, path) in save {
        let json: serde_json::Value = serde_json::from_str(output)?;
        let value = json.pointer(&format!("/{}", path.replace('.', "/")));
        let value = value.ok_or_else(|| format!("the output has no {path}"))?;
        let text = value.as_str().map_or_else(|| value.to_string(), String::from);
        variables.save(name, Scalar::Text(text));
    }
    Ok(())
}
