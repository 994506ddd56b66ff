//! A whole installation moves from Kafka with five commands, and goes back with MirrorMaker. Its
//! applications log in with SCRAM, and change nothing but their address.

use std::collections::BTreeSet;

use ringlog_testkit::process::{self, Server};
use ringlog_testkit::{Failure, TemporaryFolder, eventually};

use super::Tools;
use super::source::{self, Source, SourcePlan};
use crate::broker::{Kind, Setup};
use crate::cluster::harness::{require, words};
use crate::promises::Promises;

const WAY_BACK_SETTINGS: &str = "broker/examples/mirror-maker/back-to-kafka.properties";
const SCRAM: &str = "org.apache.kafka.common.security.scram.ScramLoginModule required";
/// A schema in `_schemas`, as Confluent's registry writes it, with `=` after its key.
const SCHEMA: &str = concat!(
    r#"{"keytype":"SCHEMA","subject":"shop-sales-value","version":1,"magic":1}="#,
    r#"{"subject":"shop-sales-value","version":1,"id":7,"deleted":false,"schema":"#,
    r#""{\"type\":\"record\",\"name\":\"Sale\","#,
    r#"\"fields\":[{\"name\":\"cents\",\"type\":\"long\"}]}"}"#,
);
/// The sales and the jobs that each run of `Warehouse.java` writes.
const SALES_PER_RUN: usize = 400;
/// The first run leaves the later jobs to the second.
const FIRST_RUNS_LAST_JOB: usize = 99;

struct Installation<'a> {
    tools: &'a Tools<'a>,
    source: Source<'a>,
    _server: Server,
    /// The Ringlog's listener without a login, and that with one.
    target: String,
    secured: String,
    /// The operator's properties file.
    operator: String,
    /// The applications' properties file.
    login: String,
}

pub fn run(tools: &Tools<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "installation";
    let folder = TemporaryFolder::new(tools.workspace.work(), "target")?;
    let installation = Installation::start(tools, SourcePlan::SINGLE, &folder)?;
    installation.fill_source(&folder)?;

    let at_kafka = installation.source.secured_address().to_string();
    let before = installation.run_applications(&at_kafka, 0, FIRST_RUNS_LAST_JOB)?;
    installation.move_in(&folder)?;
    installation.mark_cut_over()?;
    let after = installation.run_applications(&installation.secured, 1, 2 * SALES_PER_RUN - 1)?;
    judge_applications(&before, &after, promises);
    installation.judge_access(promises)?;
    installation.go_back(&folder, promises)
}

/// A user moves from a Kafka on ZooKeeper, with the keys that `kafka-configs` prints.
pub fn move_user_from_zookeeper(tools: &Tools<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(tools.workspace.work(), "target")?;
    let plan = SourcePlan { release: "2.8.2", ..SourcePlan::SINGLE };
    let installation = Installation::start(tools, plan, &folder)?;
    let source = &installation.source;
    tools.ringlog(&source.bootstrap(), "topic create shop-sales --partitions 1")?;
    source.configure_users(
        "--alter --entity-name shop --add-config SCRAM-SHA-512=[password=sesame]",
    )?;
    let users = folder.write("users", source.configure_users("--describe")?);
    installation.at_target(&format!("mirror create old --topics .* {}", source.flags()?))?;
    installation
        .at_target(&format!("mirror copy-access old --yes --users-from {}", users.display()))?;
    let line = format!("topic list --command-config {}", installation.login);
    let logs_in = tools.ringlog(&installation.secured, &line).is_ok();
    promises.exactly("users from ZooKeeper who log in with their password", logs_in.into(), 1);
    Ok(())
}

/// Starts a Ringlog with TLS, SCRAM and ACLs. Returns it with the applications' address.
fn start_target(
    tools: &Tools<'_>,
    source: &Source<'_>,
    folder: &TemporaryFolder,
) -> Result<(Server, String), Failure> {
    let setup = Setup::new(tools.workspace, Kind::Ringlog { shards: 2 }, folder.path());
    let secured = format!("127.0.0.1:{}", setup.port + 1);
    let settings = [
        &format!("listeners=PLAINTEXT://{},SASL_SSL://{secured}", setup.address()),
        &format!("ssl.keystore.location={}", source.key_file()),
        "sasl.enabled.mechanisms=SCRAM-SHA-512",
        "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users=User:ANONYMOUS;User:operator",
        "group.initial.rebalance.delay.ms=0",
    ];
    let arguments = ["--mirror-configs", &source::login_file(tools.workspace)?];
    Ok((Setup { settings: &settings, arguments: &arguments, ..setup }.start()?, secured))
}

fn judge_applications(before: &str, after: &str, promises: &mut Promises) {
    let counts = after.lines().find_map(|line| line.strip_prefix("counts ")).unwrap_or_default();
    // The second run counts before it writes its last sales.
    let expected = format!("{:?}", [3 * SALES_PER_RUN / 2 / 10; 10]);
    promises.row("the counts of Kafka Streams", counts.into(), "exact".into(), counts == expected);
    let jobs = |output: &str| -> BTreeSet<usize> {
        output.lines().filter_map(|line| line.strip_prefix("job ")?.parse().ok()).collect()
    };
    let (before, after) = (jobs(before), jobs(after));
    let skipped = 2 * SALES_PER_RUN - before.union(&after).count();
    promises.exactly("jobs that the share group has skipped", skipped as u64, 0);
    promises.note("jobs that it has got again", before.intersection(&after).count().to_string());
}

impl<'a> Installation<'a> {
    /// Starts a source, and a Ringlog that has only its operator.
    fn start(
        tools: &'a Tools<'a>,
        plan: SourcePlan<'a>,
        folder: &TemporaryFolder,
    ) -> Result<Installation<'a>, Failure> {
        let source = Source::start(tools, plan)?;
        let (server, secured) = start_target(tools, &source, folder)?;
        let [login, operator] = ["shop", "operator"].map(|user| {
            let settings = format!(
                "{}sasl.mechanism=SCRAM-SHA-512\nstate.dir={}/state\nsasl.jaas.config={SCRAM} \
                 username=\"{user}\" password=\"sesame\";\n",
                source.tls_settings(),
                folder.path().display()
            );
            folder.write(user, settings).display().to_string()
        });
        let target = server.address.to_string();
        let password = folder.write("password", "sesame");
        let line = format!("user add operator --password-file {}", password.display());
        tools.ringlog(&target, &line)?;
        Ok(Installation { tools, source, _server: server, target, secured, operator, login })
    }

    fn at_target(&self, line: &str) -> Result<String, Failure> {
        self.tools.ringlog(&self.secured, &format!("{line} --command-config {}", self.operator))
    }

    fn fill_source(&self, folder: &TemporaryFolder) -> Result<(), Failure> {
        let password = folder.path().join("password");
        let shop = "--allow-principal User:shop --resource-pattern-type prefixed --operation All";
        let secrets = "--topic shop-secret --resource-pattern-type prefixed --operation All";
        let at = &self.source.bootstrap();
        for line in [
            "topic create shop-sales --partitions 3",
            "topic create shop-jobs --partitions 1",
            "topic create shop-totals --partitions 1 --config cleanup.policy=compact",
            "topic create _schemas --partitions 1 --config cleanup.policy=compact",
            &format!("user add shop --password-file {}", password.display()),
            &format!("acl add {shop} --topic shop- --group shop- --transactional-id shop-"),
            &format!("acl add --deny-principal User:shop {secrets}"),
            "quota set --user shop producer_byte_rate=7654321",
            "settings set --group shop-workers share.auto.offset.reset=earliest",
        ] {
            self.tools.ringlog(at, line)?;
        }
        let mut producer = self.tools.ringlog_command(at, "produce _schemas --key-separator =");
        let schema = std::fs::File::open(folder.write("schema", SCHEMA))?;
        require(producer.stdin(schema).status()?.success(), "the schema is not written")
    }

    fn run_applications(&self, at: &str, run: usize, last_job: usize) -> Result<String, Failure> {
        self.tools.shop("warehouse", at, &format!("{} {run} {last_job}", self.login))
    }

    /// The five commands.
    fn move_in(&self, folder: &TemporaryFolder) -> Result<(), Failure> {
        let [log, copy] =
            [self.source.data(1).join("__cluster_metadata-0"), folder.path().join("log")];
        process::output_of(std::process::Command::new("cp").arg("-r").args([&log, &copy]))?;
        for line in [
            &format!("mirror create old --topics .* {}", self.source.flags()?),
            &format!("mirror copy-access old --yes --users-from {}", copy.display()),
            "mirror copy-schemas old --yes",
            "mirror promote old --yes",
        ] {
            println!("$ ringlog {line}\n{}", self.at_target(line)?);
        }
        Ok(())
    }

    fn mark_cut_over(&self) -> Result<(), Failure> {
        let topics = source::admin(&self.source.bootstrap())?.topic_names(false)?;
        let of_shop = topics.iter().filter(|topic| topic.starts_with("shop-"));
        let flags = String::from_iter(of_shop.map(|topic| format!(" --topic {topic}")));
        self.at_target(&format!("group reset cut-over --to-latest --yes{flags}")).map(drop)
    }

    fn judge_access(&self, promises: &mut Promises) -> Result<(), Failure> {
        let line = format!("topic create shop-secret-plans --command-config {}", self.login);
        let code = self.tools.ringlog_command(&self.secured, &line).output()?.status.code();
        let found = format!("exit code {code:?}");
        promises.row("a topic that the source denies", found, "refused".into(), code == Some(5));
        let quotas = self.at_target("quota list")?.matches("7654321").count();
        promises.exactly("quotas of the user", quotas as u64, 1);
        let sales = self.at_target("consume shop-sales")?;
        let decoded = sales.matches(r#"{"cents":21}"#).count();
        promises.exactly(
            "sales that their schema decodes",
            decoded as u64,
            2 * SALES_PER_RUN as u64,
        );
        Ok(())
    }

    fn go_back(&self, folder: &TemporaryFolder, promises: &mut Promises) -> Result<(), Failure> {
        let lacks = self.at_target("mirror check-back old").is_err();
        promises.exactly("refusals of check-back before MirrorMaker runs", lacks.into(), 1);
        let _mirror_maker = self.tools.start_mirror_maker(
            WAY_BACK_SETTINGS,
            [&self.source.bootstrap(), &self.target],
            "",
            folder,
        )?;
        eventually(|| self.at_target("mirror check-back old"))?;
        // This adds a forgotten producer's record, so that the agent is known to have looked again.
        let line = format!("-P -b {} -t shop-jobs -l {}", self.source.bootstrap(), self.login);
        process::run("kcat", words(&line))?;
        let warnings = eventually(|| {
            let warnings = self.tools.status(&self.target)?["warnings"].clone();
            require(warnings.to_string().contains("shop-jobs"), "no warning").map(|()| warnings)
        })?;
        let count = warnings.as_array().map_or(0, Vec::len);
        promises.exactly("topics with a forgotten producer beside MirrorMaker", count as u64, 1);
        Ok(())
    }
}
