//! Reads the workload files of the OpenMessaging Benchmark.

use std::path::Path;

use anyhow::{Context, anyhow, bail};
use yaml_rust2::{Yaml, YamlLoader};

/// The numeric keys, each with its option and the factor between their units.
const NUMBERS: [(&str, &str, i64); 10] = [
    ("topics", "topics", 1),
    ("partitionsPerTopic", "partitions", 1),
    ("messageSize", "message-bytes", 1),
    ("subscriptionsPerTopic", "groups", 1),
    ("consumerPerSubscription", "consumers", 1),
    ("producersPerTopic", "producers", 1),
    ("producerRate", "rate", 1),
    ("consumerBacklogSizeGB", "backlog", 1 << 30),
    ("testDurationMinutes", "duration", 60),
    ("warmupDurationMinutes", "warmup", 60),
];

/// Translates the `text` of the file at `path` into options.
///
/// # Errors
/// The text is not one YAML mapping, or has an unknown key or an unusable value.
pub fn words(text: &str, path: &Path) -> anyhow::Result<Vec<String>> {
    let documents = YamlLoader::load_from_str(text)?;
    let [file @ Yaml::Hash(entries)] = &documents[..] else {
        bail!("expected one mapping of keys to values");
    };
    let is_randomized = file["useRandomizedPayloads"] == Yaml::Boolean(true);
    let number = |value: &Yaml| value.as_f64().or(value.as_i64().map(|it| it as f64));
    let mut words = vec!["--per-topic".to_owned(), "--warmup=60".to_owned()];
    for (key, value) in entries {
        let key = key.as_str().unwrap_or_default();
        let wrong = |expected: &str| format!("`{key}`: expected {expected}");
        match key {
            "name" | "randomBytesRatio" => {}
            // The generator's own pool of values has about the same size.
            "randomizedPayloadPoolSize" => {}
            "useRandomizedPayloads" if is_randomized => {
                let fraction = number(&file["randomBytesRatio"]);
                let fraction = fraction.with_context(|| wrong("a number in `randomBytesRatio`"))?;
                words.push(format!("--payload=random:{fraction}"));
            }
            "useRandomizedPayloads" => {
                value.as_bool().with_context(|| wrong("true or false"))?;
            }
            "payloadFile" if is_randomized => {}
            "payloadFile" => {
                words.push(payload(value.as_str().with_context(|| wrong("a path"))?, path)?)
            }
            "backlogDrainRatio" if number(value) == Some(1.0) => {}
            "backlogDrainRatio" => {
                bail!(wrong("1, because consumers read the whole backlog"));
            }
            "keyDistributor" => words.push(match value.as_str() {
                Some("NO_KEY") => "--keys=none".into(),
                Some("KEY_ROUND_ROBIN") => "--keys=cycle:10000".into(),
                Some("RANDOM_NANO") => "--keys=uniform:10000".into(),
                _ => bail!(wrong("NO_KEY, KEY_ROUND_ROBIN or RANDOM_NANO")),
            }),
            "consumerPerSubscription" if file["subscriptionsPerTopic"] == Yaml::Integer(0) => {}
            _ => {
                let known = NUMBERS.iter().find(|known| known.0 == key);
                let (_, option, factor) = known.with_context(|| format!("unknown key `{key}`"))?;
                let amount = value.as_i64().with_context(|| wrong("a whole number"))?;
                words.push(format!("--{option}={}", amount.saturating_mul(*factor)));
            }
        }
    }
    Ok(words)
}

/// Finds the payload file. The benchmark keeps those in a folder `payload` at its root.
fn payload(file: &str, workload: &Path) -> anyhow::Result<String> {
    let workload = std::path::absolute(workload)?;
    let mut folders = workload.ancestors().skip(1).chain([Path::new(".")]);
    match folders.find(|folder| folder.join(file).is_file()) {
        Some(root) => match file.strip_prefix("payload/") {
            Some(name) => super::sample_word(&root.join("payload"), Path::new(name)),
            None => Err(anyhow!("`payloadFile`: expected a file in the folder `payload`")),
        },
        None => Err(anyhow!("`payloadFile`: no folder above the workload file has {file}")),
    }
}
