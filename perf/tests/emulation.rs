//! Measures `perf emulate` from outside. `.ci/weekly loadgen` runs the modules named `truth`.

#![forbid(unsafe_code)]

mod truth {
    use std::path::Path;
    use std::process::Command;
    use std::sync::Mutex;

    use ringlog_testkit::TemporaryFolder;
    use ringlog_testkit::process::output_of;
    use serde_json::Value;

    /// Runs `perf emulate` in an empty folder on a real disk, and returns its output.
    fn emulate(arguments: &str) -> String {
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let _turn = ONE_AT_A_TIME.lock();
        let parent = Path::new(env!("CARGO_TARGET_TMPDIR"));
        let folder = TemporaryFolder::new(parent, "emulation").unwrap();
        // The measuring program inherits this priority, so that it does not wait for a core.
        let mut command = Command::new("chrt");
        command.args(["--fifo", "1", env!("CARGO_BIN_EXE_perf")]);
        command.arg("emulate").args(arguments.split_whitespace()).current_dir(folder.path());
        output_of(&mut command).unwrap()
    }

    /// Runs a job on a volume with the default limits, and returns its report.
    fn fio(job: &str) -> Value {
        let output = emulate(&format!(
            "--volume=volume --size=2G -- fio --name=job --directory=volume --size=128M \
             --overwrite=1 --direct=1 --ioengine=libaio --unified_rw_reporting=1 \
             --output-format=json {job}"
        ));
        serde_json::from_str::<Value>(&output).unwrap()["jobs"][0].take()
    }

    fn check_figure(job: &str, pointer: &str, expected: f64) {
        let report = fio(&format!("--time_based --ramp_time=500ms --runtime=3 {job}"));
        assert_near(job, report["mixed"].pointer(pointer).unwrap().as_f64().unwrap(), expected);
    }

    fn assert_near(what: &str, measured: f64, expected: f64) {
        println!("{what}: measured {measured:.3}, expected {expected}");
        assert!((measured / expected - 1.0).abs() <= 0.1, "{what} is off by more than 10 %");
    }

    #[test]
    #[ignore = "needs root, fio and a quiet machine"]
    fn reads_and_writes_share_the_limits() {
        for mode in ["read", "write", "rw"] {
            check_figure(&format!("--rw={mode} --bs=1M --iodepth=4"), "/bw_bytes", 131e6);
        }
        check_figure("--rw=randrw --bs=4k --iodepth=16", "/iops", 3000.0);
    }

    #[test]
    #[ignore = "needs root, fio and a quiet machine"]
    fn a_single_operation_takes_the_latency() {
        for mode in ["randread", "randwrite"] {
            check_figure(&format!("--rw={mode} --bs=4k --iodepth=1"), "/lat_ns/mean", 1e6);
        }
    }

    #[test]
    #[ignore = "needs root and fio"]
    fn the_volume_returns_what_was_written() {
        let job = "--rw=randwrite --bsrange=512-512k --iodepth=32 --verify=crc32c";
        assert_eq!(fio(job)["error"], 0);
        assert_eq!(fio(&format!("{job} --verify_backlog=8"))["error"], 0);
    }

    #[test]
    #[ignore = "needs root, ping and a quiet machine"]
    fn a_round_trip_takes_twice_the_delay() {
        for delay in [1.0, 10.0] {
            let output = emulate(&format!("--network-delay={delay}ms -- ping -qAc200 127.0.0.1"));
            let (_, times) = output.split_once("min/avg/max/mdev = ").unwrap();
            let mean = times.split('/').nth(1).unwrap().parse().unwrap();
            assert_near("the round trip in ms", mean, 2.0 * delay);
        }
    }
}
