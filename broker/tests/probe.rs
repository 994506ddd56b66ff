//! `ringlog probe`, which is the health check of the container image.

use crate::common::cli::{Printed, printed, ringlog};
use crate::common::process::Launch;
use crate::common::{eventually, free_ports};

/// Runs the probe with this value of the broker's variable.
fn probe(http_listen: &str, arguments: &[&str]) -> Printed {
    let mut command = ringlog("probe");
    command.args(arguments).env("RINGLOG_HTTP_LISTEN", http_listen);
    // A container often inherits a proxy, which cannot reach the container's loopback.
    command.env("http_proxy", "http://127.0.0.1:1").env_remove("no_proxy").env_remove("NO_PROXY");
    printed(&mut command)
}

#[test]
fn a_serving_broker_passes_the_probe_at_every_form_of_its_address() {
    let broker = Launch { flags: "--shards 1", ..Launch::default() }.start();
    for host in ["", "0.0.0.0", "127.0.0.1", "localhost"] {
        let address = format!("{host}:{}", broker.http().port());
        eventually("a passed probe", || {
            let Printed { code, text } = probe(&address, &[]);
            (code == 0 && text.contains(r#""status":"ready""#)).then_some(())
        });
    }
}

#[test]
fn a_broker_that_waits_for_its_controller_fails_the_probe() {
    let flags = format!("--shards 1 --node-id 2 --join {}", free_ports(1)).leak();
    let broker = Launch { flags, ..Launch::default() }.start_unready();
    let address = format!(":{}", broker.http().port());
    for (question, words) in [("ready", "is not ready"), ("health", "is not healthy")] {
        // The first moments of a start count as healthy.
        let failed = || Some(probe(&address, &[question])).filter(|it| it.code != 0);
        let Printed { code, text } = eventually("a failed probe", failed);
        assert!(code == 1 && text.contains(words) && text.contains("reasons"), "{text}");
    }
}

#[test]
fn the_probe_fails_without_a_broker() {
    for (address, words) in [(&*free_ports(1).to_string(), "does not answer"), ("none", "is none")]
    {
        let Printed { code, text } = probe(address, &[]);
        assert!(code == 1 && text.contains(words), "{text}");
    }
}
