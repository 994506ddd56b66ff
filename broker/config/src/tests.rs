//! Resolves whole configurations from flags.

use std::path::PathBuf;
use std::time::Duration;

use ringlog_shard::cgroup::CgroupLimits;

use crate::{Config, ConfigError, Flags, MachineResources};

fn machine() -> MachineResources {
    MachineResources {
        cpus: vec![0, 1],
        siblings: vec![],
        limits: Default::default(),
        memory_bytes: 8 << 30,
        dirty_bytes_max: u64::MAX,
    }
}

fn resolve(flags: Flags) -> Result<Config, ConfigError> {
    Config::resolve(flags, Flags::default(), &machine())
}

#[test]
fn defaults_are_embedded() {
    let config = resolve(Flags::default()).unwrap();
    assert_eq!(config.shards, 2);
    assert_eq!(config.memory_per_shard, 1 << 30);
    assert_eq!(config.listeners[0].advertised.to_string(), "127.0.0.1:9092");
}

#[test]
fn a_node_uses_spare_memory_unless_it_was_given_a_size() {
    let spare = |memory: Option<&str>, spare: Option<&str>| {
        let (memory, spare_memory) = (memory.map(String::from), spare.map(String::from));
        let config = resolve(Flags { memory, spare_memory, ..Flags::default() });
        config.map(|config| config.spare_memory).map_err(|error| error.to_string())
    };
    assert_eq!(spare(None, None), Ok(4 << 30));
    assert_eq!(spare(None, Some("0")), Ok(0));
    assert_eq!(spare(Some("1G"), None), Ok(0));
    assert_eq!(spare(Some("1G"), Some("6G")), Ok(6 << 30));
    assert!(spare(None, Some("9G")).unwrap_err().starts_with("--spare-memory: expected at most"));
    assert!(spare(None, Some("40")).unwrap_err().ends_with("0 or at least 32M, found 40 bytes"));
    assert!(spare(None, Some("all")).unwrap_err().starts_with("--spare-memory: "));
}

#[test]
fn the_host_that_is_listened_on_is_advertised_as_it_was_written() {
    let on = |text: &str| resolve(Flags { listen: Some(text.into()), ..Flags::default() });
    let named = on("localhost:19092").unwrap().listeners.remove(0);
    assert_eq!(named.address.to_string(), "127.0.0.1:19092");
    assert_eq!(named.advertised.host, "localhost");
    assert_eq!(on("[::1]:9092").unwrap().listeners[0].advertised.host, "::1");
    assert!(on("localhost").unwrap_err().to_string().starts_with("--listen: expected HOST:PORT"));
}

#[test]
fn the_http_thread_listens_where_it_is_told() {
    let listen = |text: Option<&str>| {
        let http_listen = text.map(str::to_string);
        let config = resolve(Flags { http_listen, ..Flags::default() }).unwrap();
        config.http_listen.map(|at| (at.address.to_string(), at.is_explicit))
    };
    assert_eq!(listen(None), Some(("127.0.0.1:9644".into(), false)));
    assert_eq!(listen(Some("0.0.0.0:80")), Some(("0.0.0.0:80".into(), true)));
    assert_eq!(listen(Some("none")), None);
}

#[test]
fn shards_share_a_core_only_on_request() {
    let of = |shards, cpus: Option<&str>| {
        let machine = MachineResources { cpus: vec![2, 0], siblings: vec![1, 3], ..machine() };
        let flags = Flags { shards, cpus: cpus.map(String::from), ..Flags::default() };
        let config = Config::resolve(flags, Flags::default(), &machine).unwrap();
        config.cpus.map(|cpus| cpus.into_iter().take(config.shards).collect::<Vec<_>>())
    };
    assert_eq!(of(None, None), Some(vec![2, 0]));
    assert_eq!(of(Some(3), None), Some(vec![2, 0, 1]));
    assert_eq!(of(None, Some("0-3")), Some(vec![0, 1, 2, 3]));
    assert_eq!(of(None, Some("1-2,0-2")), Some(vec![1, 2, 0]));
    assert_eq!(of(Some(3), Some("1,3")), Some(vec![1, 3]));
    assert_eq!([of(Some(5), None), of(None, Some("none"))], [None, None]);
}

#[test]
fn shards_are_as_many_as_may_run() {
    let of = |quota_ms: Option<u64>, shards| {
        let cpu = quota_ms.map(|ms| ringlog_shard::cgroup::CpuLimit {
            quota: Duration::from_millis(ms),
            period: Duration::from_millis(10),
            group: PathBuf::new(),
        });
        let machine = MachineResources {
            cpus: (0..8).collect(),
            siblings: (8..16).collect(),
            limits: CgroupLimits { cpu, ..CgroupLimits::default() },
            ..machine()
        };
        let flags = Flags { shards, ..Flags::default() };
        let config = Config::resolve(flags, Flags::default(), &machine).unwrap();
        (config.shards, config.cpus.is_some())
    };
    assert_eq!(of(None, None), (8, true));
    assert_eq!(of(None, Some(1)), (1, false), "another broker may be here");
    assert_eq!(of(Some(1), None), (1, false));
    assert_eq!(of(Some(15), None), (2, false));
    assert_eq!(of(Some(80), None), (8, false), "the other hyperthreads are not ours");
    assert_eq!(of(Some(160), None), (8, true));
}

#[test]
fn the_journals_of_all_shards_and_directories_divide_the_allowed_dirty_pages() {
    let machine = MachineResources { dirty_bytes_max: 48 << 20, ..machine() };
    let flags = Flags { set: vec!["log.dirs=/a,/b,/c".into()], ..Flags::default() };
    let config = Config::resolve(flags, Flags::default(), &machine).unwrap();
    assert_eq!((config.shards, config.journal_dirty_bytes_max), (2, 8 << 20));
}

#[test]
fn little_memory_means_fewer_shards_unless_their_number_is_given() {
    let on = |mib: u64, flags| {
        let machine =
            MachineResources { cpus: (0..8).collect(), memory_bytes: mib << 20, ..machine() };
        Config::resolve(flags, Flags::default(), &machine)
    };
    let small = on(600, Flags::default()).unwrap();
    assert_eq!((small.shards, small.cpus), (2, None));
    assert!(small.warnings[0].contains("2 of its 8 cores"), "{:?}", small.warnings);
    let tiny = on(64, Flags::default()).unwrap();
    assert_eq!((tiny.shards, tiny.memory_per_shard), (1, 32 << 20));
    assert!(on(63, Flags::default()).unwrap_err().to_string().ends_with("at least 64 MiB"));
    let given = Flags { memory: Some("200M".into()), ..Flags::default() };
    assert!(on(200, given.clone()).unwrap_err().to_string().ends_with("--memory 168M"));
    assert_eq!(on(8000, given).unwrap().shards, 3);
    for flags in [
        Flags { shards: Some(8), ..Flags::default() },
        Flags { cpus: Some("0-7".into()), ..Flags::default() },
    ] {
        assert!(on(600, flags).unwrap_err().to_string().ends_with("--memory 256M, or --shards 4"));
    }
}

#[test]
fn settings_are_checked_against_the_memory() {
    let with = |memory: &str, setting: &str| {
        let set = vec![setting.into()];
        resolve(Flags { memory: Some(memory.into()), shards: Some(3), set, ..Flags::default() })
    };
    let unlimited = "message.max.bytes=2147483647";
    assert!(with("199M", unlimited).unwrap().warnings[0].ends_with("--memory 200M"));
    assert_eq!(with("200M", unlimited).unwrap().warnings, [""; 0]);
    let window = "replica.fetch.response.max.bytes=10485760";
    assert!(with("200M", window).unwrap().warnings[0].ends_with("--memory 480M"));
    assert_eq!(with("480M", window).unwrap().warnings, [""; 0]);
}

#[test]
fn clients_are_told_a_name_and_a_port() {
    let of = |host: &str, port| {
        resolve(Flags {
            advertised_host: Some(host.into()),
            advertised_port: port,
            ..Flags::default()
        })
    };
    for host in ["broker:9092", "PLAINTEXT://broker", "[::1]:5"] {
        assert!(of(host, None).unwrap_err().to_string().contains("--advertised-port"), "{host}");
    }
    let port = |port| of("::1", port).unwrap().listeners[0].advertised.port;
    assert_eq!((port(None), port(Some(29_092))), (9092, 29_092));
}

#[test]
fn errors_say_what_to_do() {
    let err = |flags| resolve(flags).unwrap_err().to_string();
    let any = "0.0.0.0:9092".parse().ok();
    assert!(err(Flags { listen: any, ..Flags::default() }).contains("--advertised-host"));
    assert!(err(Flags { cpus: Some("9".into()), ..Flags::default() }).contains("found 9"));
    let coalesce_micros = Some(10_001);
    assert!(err(Flags { coalesce_micros, ..Flags::default() }).contains("0 to 10000"));
    assert!(err(Flags { memory: Some("1M".into()), ..Flags::default() }).contains("--memory 32M"));
    assert!(err(Flags { memory: Some("9G".into()), ..Flags::default() }).contains("8192 MiB"));
    assert!(err(Flags { memory: Some("lots".into()), ..Flags::default() }).contains("512M"));
    assert!(err(Flags { shards: Some(0), ..Flags::default() }).contains("expected 1"));
    let http = |text: &str| Flags { http_listen: Some(text.into()), ..Flags::default() };
    assert!(err(http("9644")).contains("127.0.0.1:9644"));
    assert!(err(Flags { node_id: Some(-1), ..Flags::default() }).contains("--node-id"));
    assert!(err(Flags { set: vec!["nope".into()], ..Flags::default() }).contains("KEY=VALUE"));
    assert!(err(Flags { set: vec!["a.b=1".into()], ..Flags::default() }).contains("a.b"));
}
