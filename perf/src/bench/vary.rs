//! Turns the options of `cargo perf compare --vary` into an experiment.
//!
//! Each combination of the varied values is a *configuration*. It becomes one broker of the
//! experiment and carries its own load, so that the rounds alternate between all configurations.

use std::collections::BTreeMap;

use clap::Args;
use ringlog_loadgen::options::{ConsumeOptions, EndToEndOptions, ProduceOptions};
use ringlog_testkit::Failure;

use super::spec::{Broker, Command, Experiment, Kind};

/// The most configurations in one comparison. More lines cannot be told apart in a picture.
pub const CONFIGURATIONS_MAX: usize = 12;

/// The experiment before its brokers are known. Apache Kafka needs about a minute to warm up.
const EXPERIMENT: &str = "rounds = 3\nwarmup = 1.0\nseconds = 5.0\nbrokers = ['ringlog']\n\
                          [[workload]]\nname = 'compare'\ncommand = 'produce'\nkafka-warmup = 60\n";
/// The load generator's options that fill the topic before `consume` runs: about 110 MB.
const FILL: &str = "--partitions 4 --batch-messages 160 --messages 1000000";
/// The options of the load generator that `perf` itself sets.
const RESERVED: [&str; 6] = ["bootstrap-server", "duration", "hdr-log", "json", "topic", "warmup"];

/// What to vary, and under which load.
#[derive(Args, Debug)]
pub struct Variation {
    /// Try each of these values; repeat the option to try all combinations. KEY is an option of
    /// ringlog (io, durability), an option of ringlog-loadgen (acks, rate), a broker setting
    /// (log.segment.bytes), or `broker` with the values ringlog, kafka or IP:PORT
    #[arg(long, value_name = "KEY=A,B")]
    pub vary: Vec<String>,
    /// Send this many messages per second, such as 500k [default: as many as the broker takes]
    #[arg(long, requires = "vary")]
    rate: Option<String>,
    /// The command of ringlog-loadgen that makes the load
    #[arg(long, default_value = "produce", value_parser = ["produce", "consume", "end-to-end"])]
    load: String,
    /// The CPUs of the broker, such as 0-7
    #[arg(long, default_value = "0", value_name = "LIST")]
    broker_cpus: String,
    /// The CPUs of the load generator. With several, also give it `-- --cores N`
    #[arg(long, default_value = "1", value_name = "LIST")]
    load_cpus: String,
    /// More options for ringlog-loadgen
    #[arg(last = true, requires = "vary", value_name = "LOAD OPTIONS")]
    load_options: Vec<String>,
}

/// One value for each varied key.
type Configuration<'a> = Vec<(&'a str, &'a str)>;

impl Variation {
    /// The experiment that runs every configuration.
    ///
    /// # Errors
    /// A `--vary` is malformed, there are too many configurations, or the load generator would
    /// refuse its options.
    pub fn experiment(&self) -> Result<Experiment, Failure> {
        let mut experiment = Experiment::parse("compare", EXPERIMENT)?;
        let plain = experiment.brokers.remove(0);
        for configuration in self.configurations()? {
            let broker = self.broker(&plain, &configuration)?;
            if !experiment.brokers.iter().any(|known| known.title == broker.title) {
                let name = format!("{}-{}", experiment.brokers.len() + 1, broker.name);
                experiment.brokers.push(Broker { name, ..broker });
            }
        }
        let rate = self.rate.iter().map(|rate| format!(" at {rate} messages per second"));
        experiment.about = format!("{}{}", self.load, rate.collect::<String>());
        let workload = &mut experiment.workloads[0];
        workload.title.clone_from(&experiment.about);
        workload.brokers = experiment.brokers.iter().map(|broker| broker.name.clone()).collect();
        workload.command = self.loadgen().0;
        if workload.command == Command::Consume {
            workload.prepare = FILL.into();
        }
        Ok(experiment)
    }

    /// The load generator's command, and the parser of that command's options.
    fn loadgen(&self) -> (Command, clap::Command) {
        let parser = clap::Command::new("ringlog-loadgen").no_binary_name(true);
        match self.load.as_str() {
            "consume" => (Command::Consume, ConsumeOptions::augment_args(parser)),
            "end-to-end" => (Command::EndToEnd, EndToEndOptions::augment_args(parser)),
            _ => (Command::Produce, ProduceOptions::augment_args(parser)),
        }
    }

    fn configurations(&self) -> Result<Vec<Configuration<'_>>, Failure> {
        let mut all = vec![Configuration::new()];
        for text in &self.vary {
            let is_word = |word: &str| !word.is_empty() && !word.contains(char::is_whitespace);
            let (key, values) = (text.split_once('='))
                .filter(|(key, values)| is_word(key) && values.split(',').all(is_word))
                .ok_or_else(|| {
                    format!("--vary: expected KEY=A,B without spaces, found {text:?}")
                })?;
            if all[0].iter().any(|(known, _)| *known == key) {
                return Err(format!("--vary {key} is given twice").into());
            }
            let mut longer = Vec::new();
            for earlier in &all {
                longer.extend(values.split(',').map(|it| [&earlier[..], &[(key, it)]].concat()));
            }
            all = longer;
            if all.len() > CONFIGURATIONS_MAX {
                let limit = format!("a picture can show at most {CONFIGURATIONS_MAX}");
                return Err(format!("--vary makes {} configurations; {limit}", all.len()).into());
            }
        }
        Ok(all)
    }

    /// The broker of a configuration. Keys that do not apply to its kind of broker are left out.
    fn broker(&self, plain: &Broker, configuration: &Configuration<'_>) -> Result<Broker, Failure> {
        let (kind, address) = match configuration.iter().find(|(key, _)| *key == "broker") {
            None | Some((_, "ringlog")) => (Kind::Ringlog, None),
            Some((_, "kafka")) => (Kind::Kafka, None),
            Some((_, other)) => {
                let expected = "--vary broker: expected ringlog, kafka or IP:PORT";
                (
                    Kind::Address,
                    Some(other.parse().map_err(|_| format!("{expected}, found {other}"))?),
                )
            }
        };
        let (cpus, load_cpus) = (Some(self.broker_cpus.clone()), Some(self.load_cpus.clone()));
        let mut broker =
            Broker { kind, address, cpus, load_cpus, flags: Vec::new(), ..plain.clone() };
        let (mut load, mut labels) = (BTreeMap::new(), Vec::new());
        for &(key, value) in configuration {
            match (key, kind) {
                ("broker", _) => {}
                _ if self.is_of_load(key)? => drop(load.insert(key, value)),
                (_, Kind::Address) => continue,
                ("cpus", _) => broker.cpus = Some(value.into()),
                _ if key.contains('.') => broker.settings.push(format!("{key}={value}")),
                (_, Kind::Ringlog) => broker.flags.extend([format!("--{key}"), value.into()]),
                _ => continue,
            }
            labels.push(if key == "broker" { value.into() } else { format!("{key}={value}") });
        }
        broker.title = labels.join(" ");
        broker.name = broker.title.replace(|c: char| !c.is_ascii_alphanumeric(), "-");
        broker.load = self.load_line(load)?;
        Ok(broker)
    }

    /// Whether `key` is an option of the load generator.
    fn is_of_load(&self, key: &str) -> Result<bool, Failure> {
        let has =
            |parser: &clap::Command| parser.get_arguments().any(|it| it.get_long() == Some(key));
        let (command, parser) = self.loadgen();
        let is_fixed =
            RESERVED.contains(&key) || (command, key) == (Command::Consume, "partitions");
        let any = EndToEndOptions::augment_args(clap::Command::new("any"));
        if is_fixed || has(&any) && !has(&parser) {
            return Err(format!("--{key} cannot be varied with --load {}", self.load).into());
        }
        Ok(has(&parser))
    }

    /// The load generator's options: the varied ones, the given ones, and defaults for the rest.
    fn load_line<'a>(&'a self, mut options: BTreeMap<&'a str, &'a str>) -> Result<String, Failure> {
        let (command, parser) = self.loadgen();
        if let Some(rate) = &self.rate
            && options.insert("rate", rate).is_some()
        {
            return Err("--rate conflicts with --vary rate. Remove one of them".into());
        }
        let is_given = |key: &str| {
            let mut names = self.load_options.iter().filter_map(|word| word.split('=').next());
            names.any(|name| name.strip_prefix("--") == Some(key))
        };
        let is_set = |key: &str| options.contains_key(key) || is_given(key);
        let defaults: &[(&str, &str)] = match command {
            Command::Consume => &[("repeat", "true")],
            // A fixed rate needs room for the requests that come due during a stall. Brokers allow
            // an idempotent producer no more than the load generator's default.
            _ if is_set("rate") && !is_set("idempotent") && !is_set("transactional") => {
                &[("batch-messages", "40"), ("inflight", "64")]
            }
            _ => &[("batch-messages", "40")],
        };
        let defaults: Vec<_> = defaults.iter().filter(|(key, _)| !is_set(key)).copied().collect();
        let mut words = Vec::new();
        for (key, value) in options.into_iter().chain(defaults) {
            match value {
                "false" => {}
                "true" => words.push(format!("--{key}")),
                _ => words.extend([format!("--{key}"), value.into()]),
            }
        }
        words.extend(self.load_options.iter().cloned());
        parser.try_get_matches_from(&words).map_err(|error| {
            let why = error.to_string();
            format!("ringlog-loadgen {}: {}", self.load, why.lines().next().unwrap_or_default())
        })?;
        Ok(words.join(" "))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        variation: Variation,
    }

    fn brokers(line: &str) -> Result<Vec<Broker>, String> {
        let line = Line::parse_from(["compare"].into_iter().chain(line.split(' ')));
        line.variation.experiment().map(|it| it.brokers).map_err(|error| error.to_string())
    }

    #[test]
    fn every_combination_runs_and_each_key_goes_to_its_program() {
        let line = "--vary io=direct,buffered --vary idempotent=false,true \
                    --vary log.segment.bytes=2000000 --rate 500k -- --batch-messages=7";
        let all = brokers(line).unwrap();
        assert_eq!(all.len(), 4);
        assert_eq!(all[3].title, "io=buffered idempotent=true log.segment.bytes=2000000");
        assert_eq!(all[3].flags, ["--io", "buffered"]);
        assert_eq!(all[3].settings, ["log.segment.bytes=2000000"]);
        assert_eq!(all[3].load, "--idempotent --rate 500k --batch-messages=7");
        assert_eq!(all[0].load, "--rate 500k --batch-messages=7");
        let plain = brokers("--vary rate=1k").unwrap();
        assert_eq!(plain[0].load, "--rate 1k --batch-messages 40 --inflight 64");
    }

    #[test]
    fn other_brokers_run_once_for_all_values_of_an_option_of_ringlog() {
        let all =
            brokers("--vary broker=ringlog,kafka,10.0.0.1:9092 --vary io=direct,auto").unwrap();
        let titles: Vec<&str> = all.iter().map(|broker| broker.title.as_str()).collect();
        assert_eq!(titles, ["ringlog io=direct", "ringlog io=auto", "kafka", "10.0.0.1:9092"]);
        assert_eq!((all[2].kind, all[3].kind), (Kind::Kafka, Kind::Address));
    }

    #[test]
    fn mistakes_are_named_before_anything_runs() {
        for (line, expected) in [
            ("--vary io", "expected KEY=A,B"),
            ("--vary io=direct,", "expected KEY=A,B"),
            ("--vary io=a --vary io=b", "--vary io is given twice"),
            ("--vary a=1,2,3,4 --vary b=1,2,3,4", "makes 16 configurations"),
            ("--vary broker=redpanda", "expected ringlog, kafka or IP:PORT"),
            ("--vary acks=1,2", "invalid value '2' for '--acks"),
            ("--vary io=auto --rate fast", "such as 800, 500k"),
            ("--vary rate=1k --rate 2k", "--rate conflicts with --vary rate"),
            ("--vary duration=1,2", "--duration cannot be varied"),
            ("--vary acks=1 --load consume", "--acks cannot be varied with --load consume"),
        ] {
            let error = brokers(line).unwrap_err();
            assert!(error.contains(expected), "{line}: {error}");
        }
    }
}
