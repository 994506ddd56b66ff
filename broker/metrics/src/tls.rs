//! The metrics of the listeners with TLS.

use std::collections::BTreeSet;

use crate::status::TlsStatus;
use crate::text::{MetricKind, PrometheusText};

pub(crate) fn families(text: &mut PrometheusText, listeners: &[TlsStatus]) {
    let help = "TLS handshakes that clients and other nodes have completed with a listener.";
    text.family("ringlog_tls_handshakes_total", MetricKind::Counter, help);
    for it in listeners {
        text.sample(&[("listener", &it.listener)], it.handshakes_completed);
    }
    let help = "TLS handshakes with a listener that have failed or timed out.";
    text.family("ringlog_tls_handshake_failures_total", MetricKind::Counter, help);
    for it in listeners {
        text.sample(&[("listener", &it.listener)], it.handshakes_failed);
    }
    let help = "When a certificate of a listener's key store or trust store expires, since 1970.";
    text.family("ringlog_tls_certificate_expiry_timestamp_seconds", MetricKind::Gauge, help);
    for TlsStatus { listener, certificates, .. } in listeners {
        // A store may have a certificate twice, and a page must not have a series twice.
        let mut seen = BTreeSet::new();
        for it in certificates.iter().filter(|it| seen.insert((it.store, &it.subject, &it.serial)))
        {
            let labels = [
                ("listener", listener.as_str()),
                ("store", it.store),
                ("subject", &it.subject),
                ("serial", &it.serial),
            ];
            text.sample(&labels, it.expires_seconds);
        }
    }
}
