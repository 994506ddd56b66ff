use ringlog_ids::WallTime;

use super::*;
use crate::tier::bucket::{
    BucketError, BucketRequest, BucketResponse, BucketResult, ObjectVersion, PutCondition,
};

const INTERVAL_MS: i64 = 30_000;

/// A bucket with one key. The version of the object is the number of puts.
#[derive(Default)]
struct Bucket {
    object: Option<Vec<u8>>,
    puts: u32,
}

impl Bucket {
    fn respond(&mut self, request: BucketRequest) -> BucketResult {
        let version = ObjectVersion(self.puts.to_string());
        match request {
            BucketRequest::Get { .. } => Ok(BucketResponse::Object(
                self.object.clone().ok_or(BucketError::NotFound)?,
                version,
            )),
            BucketRequest::Put { bytes, condition, .. } => {
                let holds = self.object.as_ref().map(|_| PutCondition::Unchanged(version));
                if condition != holds.unwrap_or(PutCondition::Absent) {
                    return Err(BucketError::ConditionFailed);
                }
                self.object = Some(bytes);
                self.puts += 1;
                Ok(BucketResponse::Stored(ObjectVersion(self.puts.to_string())))
            }
            other => panic!("a writer never sends {other:?}"),
        }
    }

    /// Runs a round up to its put, if it has one.
    fn prepare(
        &mut self,
        writer: &mut BackupWriter,
        own: BackupHeader,
        body: &str,
    ) -> Option<BucketRequest> {
        let BackupAction::Ask(get) = writer.begin(0, INTERVAL_MS, own) else {
            panic!("it reads first")
        };
        let BackupAction::Encode(draft) = writer.answered(0, self.respond(get)) else {
            return None;
        };
        let BackupAction::Ask(put) = writer.sealed(draft.seal(body.into())) else { return None };
        Some(put)
    }

    /// Runs a round, and returns the body that the bucket has afterwards.
    fn round(&mut self, writer: &mut BackupWriter, own: BackupHeader, body: &str) -> String {
        if let Some(put) = self.prepare(writer, own, body) {
            writer.answered(0, self.respond(put));
        }
        String::from_utf8(Backup::decode(self.object.as_ref().unwrap()).unwrap().body).unwrap()
    }
}

fn head(generation: u32, epoch: i32, offset: i64) -> BackupHeader {
    BackupHeader::of_log(
        "cluster",
        Uuid([7; 16]),
        BackupVersion { generation, epoch, offset },
        WallTime::from_millis(0),
    )
}

fn writer() -> BackupWriter {
    BackupWriter::new("key".into(), 0)
}

#[test]
fn an_older_writer_never_replaces_a_newer_backup() {
    let recreated = BackupHeader { origin: vec!["another".into()], ..head(2, 9, 900) };
    for (own, report) in [
        (head(2, 5, 99), None),
        (head(2, 4, 900), None),
        (head(1, 9, 900), Some("Another cluster was restored")),
        (recreated, Some("an earlier cluster with the same id")),
    ] {
        let mut bucket = Bucket::default();
        let mut older = writer();
        bucket.round(&mut writer(), head(2, 5, 100), "newer");
        assert_eq!(bucket.round(&mut older, own.clone(), "older"), "newer", "{own:?}");
        assert_eq!(older.report(0).map(|it| it.contains(report.unwrap())), report.map(|_| true));
    }
}

#[test]
fn a_late_put_has_no_effect_even_if_the_successor_has_the_same_state() {
    let mut bucket = Bucket::default();
    let mut deposed = writer();
    bucket.round(&mut deposed, head(1, 0, 1), "committed");
    let late = bucket.prepare(&mut deposed, head(1, 0, 2), "never replicated").unwrap();
    bucket.round(&mut writer(), head(1, 1, 1), "committed");
    assert_eq!(bucket.respond(late), Err(BucketError::ConditionFailed));
}

#[test]
fn only_a_change_or_a_missing_object_costs_a_put() {
    let mut bucket = Bucket::default();
    let mut writer = writer();
    for (offset, body, puts) in [(1, "a", 1), (1, "a", 1), (2, "a", 1), (3, "b", 2)] {
        assert_eq!(bucket.round(&mut writer, head(1, 0, offset), body), body);
        assert_eq!(bucket.puts, puts);
    }
    bucket.object = None;
    assert_eq!(bucket.round(&mut writer, head(1, 0, 3), "b"), "b");
}

#[test]
fn one_broker_writes_until_it_dies() {
    let mut bucket = Bucket::default();
    let mut first = writer();
    let mut second = writer();
    bucket.round(&mut first, head(1, 0, 1), "1");
    bucket.round(&mut second, head(1, 0, 1), "1");
    assert_eq!(bucket.round(&mut first, head(1, 0, 2), "2"), "2");
    assert_eq!(bucket.round(&mut second, head(1, 0, 3), "3"), "2", "the first is at work");
    assert_eq!(bucket.round(&mut second, head(1, 0, 4), "4"), "4", "the first has missed a round");
}

#[test]
fn failed_requests_are_repeated_soon_and_reported_when_they_last() {
    let mut writer = writer();
    for (now_ms, is_reported) in [(0, false), (5000, false), (10_000, true)] {
        assert_eq!(writer.due_ms(), now_ms);
        writer.begin(now_ms, INTERVAL_MS, head(1, 0, 1));
        writer.answered(now_ms, Err(BucketError::Failed("denied".into())));
        assert_eq!(writer.report(now_ms).is_some_and(|it| it.contains("denied")), is_reported);
        assert_eq!(writer.age_ms(now_ms), now_ms);
    }
    Bucket::default().round(&mut writer, head(1, 0, 1), "a");
    assert_eq!((writer.report(i64::MAX), writer.due_ms()), (None, 2 * INTERVAL_MS));
}

#[test]
fn a_backup_that_is_too_large_is_reported_until_one_fits() {
    let mut bucket = Bucket::default();
    let mut writer = writer();
    let BackupAction::Ask(get) = writer.begin(0, INTERVAL_MS, head(1, 0, 1)) else {
        panic!("it reads")
    };
    assert!(matches!(writer.answered(0, bucket.respond(get)), BackupAction::Encode(_)));
    assert!(matches!(writer.too_large(0), BackupAction::Done));
    assert!(writer.report(0).is_some_and(|it| it.contains("more than 64 MiB")));
    assert_eq!(bucket.round(&mut writer, head(1, 0, 2), "small"), "small");
    assert_eq!(writer.report(0), None);
}

#[test]
fn every_flipped_bit_and_every_cut_is_noticed() {
    let backup = Backup::new(head(1, 2, 3), b"two\nlines\n".to_vec());
    let bytes = backup.encode();
    assert_eq!(Backup::decode(&bytes), Some(backup));
    for at in 0..bytes.len() {
        let mut damaged = bytes.clone();
        damaged[at] ^= 1;
        assert_eq!((Backup::decode(&damaged), Backup::decode(&bytes[..at])), (None, None));
    }
}
