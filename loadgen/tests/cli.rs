//! Tests the program: signals, exit codes, printed output and written files.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use ringlog_client::http::{CLUSTER_ID_PATH, cluster_fingerprint};
use ringlog_loadgen::measure::hdr_log;
use ringlog_loadgen::report::RunReport;
use ringlog_testkit::TemporaryFolder;
use ringlog_wire::ErrorCode;
use rustix::process::{Pid, Signal, kill_process};

use crate::{Broker, assert_has, words};

/// A broker, and a folder in which the program runs.
pub struct Site(pub Broker, pub TemporaryFolder);

impl Site {
    pub fn new() -> Site {
        Site(Broker::start(1), TemporaryFolder::empty())
    }

    /// Starts the program. `HERE` stands for the broker's address, with a host name.
    pub fn start(&self, line: &str) -> Child {
        let address = format!("localhost:{}", self.0.addresses[0].port());
        let mut command = Command::new(env!("CARGO_BIN_EXE_ringlog-loadgen"));
        command.args(words(&line.replace("HERE", &address))).current_dir(self.1.path());
        command.env("RINGLOG_BOOTSTRAP_SERVER", address);
        command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
    }

    /// Sends the program a signal once its load has arrived. It must then exit with `code`.
    fn interrupt(&self, line: &str, signal: Signal, code: i32) -> String {
        let mut child = self.start(line);
        while self.0.state().batches.is_empty() && child.try_wait().unwrap().is_none() {
            std::thread::sleep(Duration::from_millis(10));
        }
        kill_process(Pid::from_child(&child), signal).unwrap();
        output(child, code)
    }
}

/// All that the program has printed. It must exit with `code`.
pub fn output(child: Child, code: i32) -> String {
    let output = child.wait_with_output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{text}");
    text
}

#[test]
fn a_run_that_is_stopped_reports_what_it_has_and_cleans_up() {
    for signal in [Signal::INT, Signal::TERM] {
        let site = Site::new();
        let json = site.interrupt(
            "run single --fixed-batches --duration 600 --json --hdr-log log",
            signal,
            0,
        );
        let report: RunReport = serde_json::from_str(&json).unwrap();
        assert!(report.stopped && report.work.messages > 0 && site.0.state().topic.is_none());
        let logged = hdr_log::read(&site.1.path().join("log")).unwrap();
        assert_eq!(logged.report.work.messages, report.work.messages);
    }
}

#[test]
#[ignore = "takes seconds"]
fn the_exit_code_says_what_happened() {
    let site = Site::new();
    site.0.state().pause = Duration::ZERO..Duration::from_millis(1500);
    for (line, code, expected) in [
        ("run --rate 100 --duration 1", 3, "warning: The rate was missed"),
        ("run single --fixed-batches --duration 1.2", 0, "    1 s produce  "),
        ("end-to-end --messages 1500", 0, "\nconsume: 1,500 messages read in"),
        ("workloads lz4", 0, "compression = \"lz4\""),
        ("produce --bootstrap-server 127.0.0.1:1", 1, "connect to 127.0.0.1:1"),
        ("produce --hdr-log /nowhere/x", 1, "create /nowhere/x"),
        ("produce --keys zipf:0", 2, "--keys"),
        ("consume keyed", 2, "this workload writes"),
        ("compare --with broker=HERE --vary nodes=1,3", 2, "does not get --nodes=1"),
        ("run production", 2, "this run needs TLS"),
        ("compare production --with broker=HERE", 2, "this run needs TLS"),
        ("compare production --nodes 2", 2, "3 replicas need as many nodes"),
        // This broker accepts any replication factor, and does not obey it.
        ("run production --tls=off --producers 1 --messages 16", 0, "factor was 1, not 3"),
        ("compare --with broker=HERE --output . --extend", 1, "read ./results.json"),
        ("run lz4 --payload /proc/version", 2, "would repeat the file's different lines (1)"),
        ("run --topic-config compression.type=lz4 --payload /proc/version", 2, "would repeat"),
        ("run --p99-goal 100ms --rate 1k", 2, "give no --rate"),
        ("run replay --p99-goal 100ms", 2, "needs producers"),
        ("compare backlog --with broker=HERE --p99-goal 1s", 2, "needs a steady load"),
        ("compare --with broker=HERE --p99-goal 1s --rate 1k", 2, "give no rate"),
        ("compare --with broker=HERE --vary data-dir=a,b", 2, "does not get --data-dir=a"),
        ("compare --with broker=HERE --fail-if-worse", 2, "needs --vary"),
        ("compare durability=written,synced", 2, "Did you mean --vary durability=written,synced?"),
        ("run --rate 1k --duration 1 --warmup 0", 0, "needs up to 2 MB of disk space"),
        ("consume", 2, "give the --topic"),
        ("compare --with broker=HERE --vary topic=a,b", 2, "its own topics"),
        ("compare --with broker=HERE --vary acks=1,2", 2, "invalid value '2'"),
        ("compare --with broker=HERE --output /", 2, "is not empty"),
    ] {
        assert_has(&output(site.start(line), code), expected);
    }
    assert!(site.1.files().is_empty());
}

#[test]
fn a_comparison_leaves_its_page_after_a_failure_and_after_ctrl_c() {
    let site = Site::new();
    let page = |number| site.1.path().join(format!("ringlog-compare-{number}/index.html"));
    let text =
        site.interrupt("compare --with broker=HERE --with warmup=0 --rate 1k", Signal::INT, 0);
    assert_has(&text, "The run was stopped early");
    assert_has(&std::fs::read_to_string(page(1)).unwrap(), "\"curve\":[");
    site.0.state().batch_errors.push_back(ErrorCode::InvalidRecord);
    let line = "compare --vary broker=a@HERE,</script>@HERE --with warmup=0 --with messages=64";
    assert_has(&output(site.start(line), 1), "a failed: write to");
    assert_eq!(std::fs::read_to_string(page(2)).unwrap().matches("</script>").count(), 1);
}

#[test]
fn the_report_of_a_comparison_has_an_overview_and_an_image_but_no_folders() {
    let site = Site::new();
    let line = "compare --vary broker=a@HERE,<b>@HERE --with warmup=0 --with messages=64 \
                --output out --data-dir=. --rounds 1";
    output(site.start(line), 0);
    let read = |name| std::fs::read_to_string(site.1.path().join("out").join(name)).unwrap();
    let report = read("README.md");
    assert_has(&report, "# a vs &lt;b&gt;: sticky at full load\n");
    assert_has(&report, "| <b> is ");
    assert_has(&report, "| not judged |");
    assert_has(&report, "--with messages=64 --rounds 1\n");
    let image = read("latency.svg");
    assert_has(&image, "■ &lt;b&gt;<");
    assert_eq!(image.matches("'>\n<rect").count(), 2, "each configuration has its bars");
}

#[test]
fn a_second_comparison_extends_the_page_of_the_first() {
    let site = Site::new();
    let line = "compare --vary broker=a@HERE,b@HERE --with warmup=0 --with messages=64 \
                --with producers=1 --rounds 1 --output out";
    let first = output(site.start(&format!("{line} sticky")), 0);
    let second = output(site.start(&format!("{line} single --extend")), 0);
    let table_of_sticky = first.split("\n\n").next().unwrap();
    assert_has(table_of_sticky, "| p99, ms");
    assert_has(&second, table_of_sticky);
    assert_eq!(second.matches("| single at full load ").count(), 2, "figures and verdicts");
    assert!(site.1.path().join("out/004-b.hlog").exists());
}

#[test]
fn a_variation_without_effect_is_refused_before_any_load() {
    let site = Site::new();
    for (variation, expected) in [
        ("acks=all", "two or more values"),
        ("acks=1,1", "1 is given twice"),
        ("linger.ms=1,2 --with linger-ms=3", "linger-ms is given twice"),
        ("acks=1,all,-1", "acks=all and acks=-1 would run sticky with the same settings"),
        ("linger.ms=1000,1s", "has no effect"),
        ("payload=random,random:1", "has no effect"),
        ("fetch.min.bytes=1,1000", "has no effect"),
        ("message-bytes=10,20 --with payload=/proc/version", "has no effect"),
        // This broker accepts both, and obeys neither.
        ("default.replication.factor=1,3", "has no effect"),
        ("topic-config=flush.ms=1,flush.ms=2", "has no effect"),
    ] {
        let line = format!("compare --with broker=HERE --with messages=1 --vary {variation}");
        assert_has(&output(site.start(&line), 2), expected);
    }
    let state = site.0.state();
    assert!(state.batches.is_empty() && state.topic.is_none() && site.1.files().is_empty());
}

#[test]
#[ignore = "takes seconds"]
fn a_comparison_says_what_its_runs_really_had() {
    let site = Site::new();
    site.0.state().is_out_of_sync = true;
    for (variation, expected) in [
        // The payload is the same, although its default depends on the compression.
        ("compression.type=none,lz4", "differed in compression (none → lz4)."),
        ("acks=1,all", "differed in acks (1 → all), idempotent (false → true)."),
        ("num.partitions=1,2", "differed in partitions (1 → 2)."),
    ] {
        let line = "compare --with broker=HERE --with warmup=0 --with messages=64 --rounds 1";
        let text = output(site.start(&format!("{line} --vary {variation}")), 0);
        assert_has(&text, expected);
        assert_has(&text, "Replicas were out of sync");
    }
    let page = std::fs::read_to_string(site.1.path().join("ringlog-compare-2/index.html"));
    assert_has(&page.unwrap(), "<title>acks 1 vs all: sticky at full load</title>");
}

#[test]
fn a_log_that_an_editor_has_saved_is_read_alike() {
    let site = Site::new();
    output(site.start("run --messages 64 --hdr-log log"), 0);
    let path = site.1.path().join("log");
    let text = std::fs::read_to_string(&path).unwrap();
    let messages = hdr_log::read(&path).unwrap().report.work.messages;
    for saved in [format!("\u{feff}{text}"), format!("{text}\n"), text.replace('\n', "\r\n")] {
        let logged = hdr_log::read(&site.1.write("saved", saved)).unwrap();
        assert_eq!(logged.report.work.messages, messages);
    }
}

#[test]
fn logs_are_rounds_unless_they_overlap_in_time() {
    let site = Site::new();
    output(site.start("run --messages 64 --hdr-log log"), 0);
    let logged = hdr_log::read(&site.1.path().join("log")).unwrap();
    let files = |label: &str, machine: char| {
        Vec::from_iter((1..=5).map(|round| format!("{label}={machine}{round}"))).join(" ")
    };
    for (round, machine) in (1..=5).flat_map(|round| [(round, 'a'), (round, 'b')]) {
        let name = &format!("{machine}{round}");
        let began = 50 * round + i32::from(machine == 'b');
        let mut log = hdr_log::HdrLog::create(&site.1.path().join(name)).unwrap();
        for it in &logged.intervals {
            log.write(&it.tag, it.second, &it.latencies);
        }
        let mut report = RunReport { began: began.into(), ..logged.report.clone() };
        report.counts.seconds = 40.0;
        report.work.messages_per_second = 500.0;
        report.settings.0.insert("inflight".into(), if name == "b3" { "9" } else { "5" }.into());
        log.finish(&report).unwrap();
    }
    let one = &*files("a", 'a');
    let two = &*format!("{} {}", files("ab", 'a'), files("ab", 'b'));
    let text = output(site.start(&format!("compare --log {one} {} {two}", files("b", 'b'))), 0);
    assert_has(&text, "compared with a, b is level in rate (× 1.00, 1.00 to 1.00)");
    assert_has(&text, "compared with a, ab is better in rate (× 2.00, 2.00 to 2.00).");
    assert_eq!(text.matches("differed in inflight (5 → 5 or 9)").count(), 2, "{text}");

    for (first, second, code) in [(one, two, 0), (two, one, 4), (two, "a=a1", 3)] {
        output(site.start(&format!("compare --fail-if-worse --log {first} {second}")), code);
    }
}

#[test]
fn rounds_that_vary_too_much_get_no_verdict_and_their_own_exit_code() {
    let site = Site::new();
    output(site.start("run --messages 64 --message-bytes 1k --hdr-log log"), 0);
    let logged = hdr_log::read(&site.1.path().join("log")).unwrap();
    assert_eq!(logged.report.settings.get("message-bytes"), Some("1024"));
    let mut files = String::new();
    let p99s = [311, 337, 340, 350, 3009, 2008, 2009, 2010, 2012, 2013];
    for (round, p99_ms) in p99s.into_iter().enumerate() {
        let mut log = hdr_log::HdrLog::create(&site.1.path().join(round.to_string())).unwrap();
        let mut latencies = hdrhistogram::Histogram::new(3).unwrap();
        latencies.record(p99_ms * 1_000_000).unwrap();
        log.write("produce", 0, &latencies);
        let began = 100.0 * round as f64;
        let report = RunReport { began, rate: 1000, own_delay: None, ..logged.report.clone() };
        log.finish(&report).unwrap();
        files += &format!(" {}={round}", ["old", "new"][round / 5]);
    }
    let text = output(site.start(&format!("compare --fail-if-worse --output out --log{files}")), 3);
    assert_has(&text, "More rounds are needed to judge the difference in p50 (× 5.91, ");

    let path = site.1.path().join("out/index.html");
    let page = std::fs::read(&path).unwrap();
    std::fs::remove_file(&path).unwrap();
    output(site.start("page out"), 0);
    assert!(std::fs::read(&path).unwrap() == page, "the results make the same page again");
}

/// The page of a release's results. `broker/tests/data/stored/README.md` says how they were made.
fn page_of(release: &str) -> String {
    let site = Site::new();
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../broker/tests/data/stored");
    let mut tar = Command::new("tar");
    tar.args(["-xzf", &format!("{stored}/loadgen-{release}.tar.gz")]).current_dir(site.1.path());
    assert!(tar.status().unwrap().success());
    output(site.start("page ."), 0);
    std::fs::read_to_string(site.1.path().join("index.html")).unwrap()
}

#[test]
fn the_results_of_release_0_7_0_make_a_page() {
    let page = page_of("0.7.0");
    for text in ["durability=synced", r#""broker_cores":0."#, r#""errors":0"#] {
        assert_has(&page, text);
    }
}

#[test]
fn the_results_of_release_0_6_0_make_a_page() {
    let page = page_of("0.6.0");
    // These are a configuration, its rate at full load, its p99, and a step of its search.
    for text in ["durability=synced", "728,000", "27.2", "631,000"] {
        assert_has(&page, text);
    }
}

/// Runs of a few messages vary so much that two sides with one broker are nearly never level.
#[test]
#[ignore = "takes seconds"]
fn a_comparison_adds_rounds_until_it_has_a_verdict_or_says_that_it_has_none() {
    let site = Site::new();
    let line = "compare --vary broker=a@HERE,b@HERE --warmup=0 --messages 16 --producers 1 \
                --partitions 1 --output out";
    let child = site.start(line).wait_with_output().unwrap();
    let text = String::from_utf8([child.stdout, child.stderr].concat()).unwrap();
    let rate_is = |verdict| text.lines().any(|it| it.starts_with("| rate") && it.contains(verdict));
    let is_undecided = rate_is("undecided");
    let code = if is_undecided || rate_is("not judged") { 3 } else { 0 };
    assert_eq!(child.status.code(), Some(code), "{text}");
    assert_eq!(text.contains("The time was used up"), is_undecided, "{text}");
    assert!(!is_undecided || text.contains("further round 6"), "{text}");
}

#[test]
fn a_comparison_that_ends_without_a_verdict_is_no_success() {
    let line = "compare --vary broker=a@HERE,b@HERE --warmup=0 --rate 1k";
    Site::new().interrupt(line, Signal::INT, 3);

    // Without acknowledgements, no number of rounds gives a verdict on the p99.
    let line = format!("{line} --acks 0 --messages 16 --producers 1 --partitions 1");
    let site = Site::new();
    assert_has(&output(site.start(&line), 3), "there is no acknowledgement to wait for");
    output(site.start(&format!("{line} --rounds 1")), 0);
}

#[test]
fn a_comparison_takes_the_options_of_a_run() {
    let site = Site::new();
    let line = "compare --with broker=HERE --partitions 3 --verify sticky --warmup=0 --messages 64";
    output(site.start(&format!("{line} --rounds 1 --output out")), 0);
    let results = std::fs::read_to_string(site.1.path().join("out/results.json")).unwrap();
    assert_has(&results, r#""partitions":"3""#);
    assert_has(&results, r#""verify":"true""#);
    assert_has(&output(site.start(&format!("{line} --vary partitions=1,2")), 2), "given twice");
}

/// Serves the metrics of a node with 32 shards, whose CPU time grows with each request. Returns the
/// port.
fn serve_metrics(cluster_id: &'static str) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port();
    std::thread::spawn(move || {
        for (seconds, mut stream) in listener.incoming().flatten().enumerate() {
            let lines = BufReader::new(&stream).lines().map(Result::unwrap);
            let request = Vec::from_iter(lines.take_while(|line| !line.is_empty()));
            let shards = "ringlog_shard_cpu_seconds_total{shard=\"0\"} 0\n".repeat(32);
            let page = match request[0].contains(CLUSTER_ID_PATH) {
                true => cluster_fingerprint(cluster_id),
                false => format!(
                    "ringlog_build_info{{node_id=\"0\"}} 1\n{shards}\
                     process_cpu_seconds_total {seconds}\n"
                ),
            };
            write!(stream, "HTTP/1.0 200 OK\r\n\r\n{page}").unwrap();
        }
    });
    port
}

#[test]
#[ignore = "takes seconds"]
fn the_metrics_of_a_remote_node_size_the_load_and_tell_its_cpu_time() {
    let site = Site::new();
    site.0.state().http_address = format!("0.0.0.0:{}", serve_metrics("own"));
    let of_another_cluster = format!("--metrics-port {}", serve_metrics("another"));
    for (options, expected) in [
        ("", "64 partitions, 1 replica, 64 producers"),
        ("--json", "\"broker_cpu_seconds\":1.0,"),
        ("--partitions 4", "At most 4 of the brokers' 32 shards led a partition"),
        (&format!("{of_another_cluster} --json"), "\"broker_cpu_seconds\":null,"),
        (&of_another_cluster, "does not belong to this cluster's broker 0"),
        ("--metrics-port 1", "CPU time and shards are unknown: http://127.0.0.1:1/metrics"),
    ] {
        let line = format!("run bulk --messages 64 {options}");
        assert_has(&output(site.start(&line), 0), expected);
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_run_that_alone_has_missed_its_rate_is_repeated() {
    let site = Site::new();
    // Only the first run meets this pause.
    site.0.state().pause = Duration::ZERO..Duration::from_secs(3);
    let line = "compare --with broker=HERE --warmup=0 --rate 1k --duration 1 --producers 1 \
                --partitions 1 --rounds 5 --output out";
    let text = output(site.start(line), 0);
    let results = std::fs::read_to_string(site.1.path().join("out/results.json")).unwrap();
    // On a busy machine, more runs may miss their rate, and then all of them count.
    let missed = results.matches(r#""is_rate_missed":true"#).count();
    assert!(missed > 1 || missed == 0 && text.contains("A run was repeated"), "{text}");
}

#[test]
fn a_log_has_the_errors_and_the_lag_of_each_second() {
    let site = Site::new();
    site.0.state().batch_errors.push_back(ErrorCode::NotEnoughReplicas);
    let line = "run --messages 64 --producers 1 --partitions 1 --groups 2 --hdr-log log";
    output(site.start(line), 0);
    let logged = hdr_log::read(&site.1.path().join("log")).unwrap();
    let seconds = logged.conditions;
    let errors: u64 = seconds.iter().filter_map(|second| second.errors).sum();
    assert!(errors > 0 && errors == logged.report.counts.errors.values().sum::<u64>(), "{errors}");
    assert_eq!(seconds.last().unwrap().lag, Some(0));
}
