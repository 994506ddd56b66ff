//! The result of `cargo perf compare`: a small table for the terminal, and one HTML page that opens
//! with the pictures. The page needs no other file and no script.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::{Path, PathBuf};

use ringlog_loadgen::report::{grouped, time};
use ringlog_testkit::table::{Spread, Table, significant};
use ringlog_testkit::{Failure, process};

use super::latencies::{self, ByKind, Latencies, millis_at};
use super::plot::escaped;
use super::report::file_name;
use super::results::{self, Results};
use super::vary::CONFIGURATIONS_MAX;

/// The page's style. The colour variables come from the style sheet of the pictures.
const STYLE: &str = "\
body{font:15px/1.5 system-ui,sans-serif;color:var(--ink);background:var(--ground);\
max-width:1340px;margin:20px auto;padding:0 16px}h1{font-size:20px}h2{font-size:17px}\
section{display:grid;grid-template-columns:repeat(auto-fit,minmax(min(540px,100%),1fr));\
gap:24px;margin-bottom:32px}section>svg{width:100%;height:auto}\
section>div{overflow-x:auto;grid-column:1/-1}\
table{border-collapse:collapse;width:100%;font-size:13px;font-variant-numeric:tabular-nums}\
th,td{padding:6px;border-bottom:1px solid var(--line);text-align:right;white-space:nowrap}\
th:first-child,td:first-child{text-align:left;white-space:normal}\
code{font-size:13px;overflow-wrap:anywhere}";
/// The load generator counts as having missed its rate if it never sent this many percent of the
/// requests. A few are always due at the moment when a run ends.
const UNSENT_PERCENT_MAX: f64 = 1.0;

/// One line in each picture and in each table.
#[derive(Default)]
struct Configuration {
    label: String,
    kinds: ByKind,
    /// The median of the runs. A histogram log does not say how many messages a request had.
    messages_per_second: Option<f64>,
}

/// A comparison of latencies.
#[derive(Default)]
pub struct Page {
    title: String,
    configurations: Vec<Configuration>,
    /// What makes a configuration's latencies misleading.
    warnings: Vec<String>,
    /// How the latencies were measured: a name and a command or a path.
    sources: Vec<(String, String)>,
}

impl Page {
    /// Compares logs of `ringlog-loadgen --hdr-log`. Each is `FILE` or `LABEL=FILE`, and logs with
    /// the same label are runs of one configuration.
    pub fn of_logs(logs: &[String]) -> Result<Page, Failure> {
        let mut page = Page { title: "Latencies compared".into(), ..Page::default() };
        for log in logs {
            let labelled = log.rsplit_once('=').filter(|_| !Path::new(log).exists());
            let (label, path) = labelled.unwrap_or((log.trim_end_matches(".hlog"), log));
            if !page.configurations.iter().any(|known| known.label == label) {
                page.configurations.push(Configuration { label: label.into(), ..<_>::default() });
            }
            for configuration in page.configurations.iter_mut().filter(|it| it.label == label) {
                latencies::add_run(&mut configuration.kinds, Path::new(path))?;
            }
            page.sources.push((label.into(), path.into()));
        }
        if page.configurations.len() > CONFIGURATIONS_MAX {
            return Err(format!("a picture can show at most {CONFIGURATIONS_MAX} labels").into());
        }
        Ok(page)
    }

    /// Compares the brokers of an experiment with one workload, whose logs are in `folder`.
    pub fn of_results(folder: &Path, results: &Results) -> Result<Page, Failure> {
        let head = &results.head;
        let mut page = Page {
            title: format!("Latencies compared: {}", head.experiment.about),
            ..<_>::default()
        };
        page.sources.push(("command".into(), format!("cargo {}", head.command)));
        page.sources.push(("machine".into(), head.machine.line()));
        let workload = &head.experiment.workloads[0].name;
        for broker in &head.experiment.brokers {
            let (label, mut kinds) = (&broker.title, ByKind::new());
            for row in results.rows_of(workload, &broker.name) {
                latencies::add_run(&mut kinds, &results::log_of(folder, &broker.name, row.round))?;
            }
            let spread = |figure| results.spread(workload, &broker.name, figure);
            if spread("unsent_percent").is_some_and(|it| it.high > UNSENT_PERCENT_MAX) {
                page.warnings.push(format!(
                    "{label} did not keep up with the rate in every run. In such a run, the \
                     latency grows for as long as the run lasts."
                ));
            }
            if spread("errors").is_some_and(|it| it.high > 0.0) {
                page.warnings.push(format!("{label} had errors. They are listed in rows.jsonl."));
            }
            let commands = [broker.name.clone(), format!("{} · {workload}", broker.name)];
            let commands = commands.iter().filter_map(|name| head.commands.get(name));
            page.sources.extend(commands.map(|command| (label.clone(), command.clone())));
            let messages_per_second = spread("messages_per_second").map(|it| it.median);
            let label = label.clone();
            page.configurations.push(Configuration { label, kinds, messages_per_second });
        }
        Ok(page)
    }

    /// The kinds of latency that any configuration has. `end-to-end` sorts before its parts.
    fn kinds(&self) -> BTreeSet<&str> {
        self.configurations.iter().flat_map(|it| it.kinds.keys()).map(String::as_str).collect()
    }

    /// The configurations that have this kind of latency: the number, label and latencies of each.
    fn lines(&self, kind: &str) -> Vec<(usize, &str, &Latencies)> {
        let numbered = self.configurations.iter().enumerate();
        numbered.filter_map(|(at, it)| Some((at, it.label.as_str(), it.kinds.get(kind)?))).collect()
    }

    /// The percentiles of all runs together. The range of the runs' p99 shows the noise.
    fn table(&self, kind: &str) -> Table {
        let has_rates = self.configurations.iter().any(|it| it.messages_per_second.is_some());
        let amount = if has_rates { "messages/s" } else { "samples" };
        let mut table =
            Table::new(&[&title_of(kind), amount, "p50", "p99", "p99.9", "max", "p99 of each run"]);
        for (number, label, Latencies { all, p99_by_run, .. }) in self.lines(kind) {
            let rate = self.configurations[number].messages_per_second;
            let mut row = vec![label.into(), rate.map_or_else(|| grouped(all.len()), significant)];
            row.extend([0.5, 0.99, 0.999, 1.0].map(|at| time(millis_at(all, at) * 1e3)));
            row.push(match Spread::of(p99_by_run.iter().map(|millis| millis * 1e3)) {
                Some(it) if p99_by_run.len() > 1 => {
                    format!("{} to {}", time(it.low), time(it.high))
                }
                _ => "1 run".into(),
            });
            table.push(row);
        }
        table
    }

    /// The tables and the warnings, for a terminal.
    pub fn summary(&self) -> String {
        let tables = self.kinds().into_iter().map(|kind| self.table(kind).text());
        let warnings = self.warnings.iter().map(|text| format!("Warning: {text}\n"));
        tables.collect::<Vec<_>>().join("\n") + &warnings.collect::<String>()
    }

    /// Writes `index.html` into `folder`, and each picture as a file of its own. Returns the path
    /// of the page.
    pub fn write(&self, folder: &Path) -> Result<PathBuf, Failure> {
        std::fs::create_dir_all(folder)?;
        let title = escaped(&self.title);
        let mut html = format!(
            "<!doctype html>\n<html lang=\"en\"><meta charset=\"utf-8\"><meta name=\"viewport\" \
             content=\"width=device-width\"><title>{title}</title><style>{STYLE}</style>\n\
             <h1>{title}</h1>\n"
        );
        let warning = |text: &String| format!("<p><strong>Warning:</strong> {}</p>", escaped(text));
        let warnings: String = self.warnings.iter().map(warning).collect();
        for kind in self.kinds() {
            html.push_str("<section>\n");
            for (name, plot) in latencies::plots(&title_of(kind), &self.lines(kind)) {
                let Some(svg) = plot.svg() else { continue };
                let file = file_name(format!("{kind}-{name}.svg").trim_start_matches('-'));
                process::write_file(&folder.join(file), svg.as_bytes())?;
                html.push_str(&svg);
            }
            writeln!(html, "<div>{}{warnings}</div></section>", self.table(kind).html(escaped))?;
        }
        html.push_str("<h2>How this was measured</h2>\n<ul>\n");
        for (name, source) in &self.sources {
            writeln!(html, "<li>{}: <code>{}</code></li>", escaped(name), escaped(source))?;
        }
        html.push_str("</ul></html>\n");
        let path = folder.join("index.html");
        process::write_file(&path, html.as_bytes())?;
        Ok(path)
    }
}

fn title_of(kind: &str) -> String {
    format!("{kind} latency").trim_start().to_string()
}

#[cfg(test)]
mod tests {
    use std::time::{Duration, Instant};

    use ringlog_loadgen::hdr_log::HdrLog;
    use ringlog_loadgen::meter::{WallClock, histogram};
    use ringlog_testkit::TemporaryFolder;

    use super::*;

    /// Writes a log of 2 seconds, each with 100 samples of `millis`. Returns its path.
    fn log(folder: &TemporaryFolder, name: &str, millis: u64) -> String {
        let path = folder.path().join(name);
        let (mut log, mut samples) =
            (HdrLog::create(&path, &WallClock::start()).unwrap(), histogram());
        samples.record_n(millis * 1_000_000, 100).unwrap();
        (0..2).for_each(|_| log.write("produce", &samples, Instant::now(), Duration::from_secs(1)));
        path.display().to_string()
    }

    #[test]
    fn logs_with_one_label_are_merged_and_the_page_opens_with_the_pictures() {
        let folder = TemporaryFolder::empty();
        let logs = [("<a>", "1", 2), ("b", "2", 5), ("<a>", "3", 20)];
        let logs =
            logs.map(|(label, name, millis)| format!("{label}={}", log(&folder, name, millis)));
        let page = Page::of_logs(&logs).unwrap();
        let summary = page.summary().split_whitespace().collect::<Vec<_>>().join(" ");
        let merged = "| <a> | 400 | 2.00 ms | 20.0 ms | 20.0 ms | 20.0 ms | 2.00 ms to 20.0 ms |";
        assert!(summary.contains(merged) && summary.contains("| b | 200 | 5.00 ms"), "{summary}");
        let html = std::fs::read_to_string(page.write(folder.path()).unwrap()).unwrap();
        let before_table = html.split("<table").next().unwrap();
        assert_eq!(before_table.matches("<svg ").count(), 3);
        assert_eq!(html.matches("<circle").count(), 6, "a dot for each second");
        assert!(html.contains("<td>&lt;a&gt;</td>") && !html.contains("<a>"));
        assert!(folder.path().join("produce-histogram.svg").is_file());
    }

    #[test]
    fn a_file_that_is_no_log_is_named() {
        let folder = TemporaryFolder::empty();
        let path = folder.path().join("notes");
        for (text, expected) in
            [("", "has no latencies"), ("hello\n", "entry 1 is not an interval")]
        {
            std::fs::write(&path, text).unwrap();
            let error = Page::of_logs(&[path.display().to_string()]).err().unwrap().to_string();
            assert!(error.contains("notes") && error.contains(expected), "{error}");
        }
    }
}
