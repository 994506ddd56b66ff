//! Helpers with which stories read and modify a broker's data directory.

use std::collections::BTreeMap;

use ringlog_shard::fs::DataDir;
use ringlog_wire::batch::Batch;

use super::Story;
use super::records::texts;
use crate::cluster::broker::{Broker, DATA_DIR};
use crate::cluster::replicas::read_log;

/// The contents of files, by their path inside a data directory.
pub type Files = BTreeMap<String, Vec<u8>>;

fn read_all(data: &DataDir, dir: &str, files: &mut Files) {
    for entry in data.list(dir).expect("no fault strikes") {
        let path = format!("{dir}{}", entry.name);
        if entry.is_dir {
            read_all(data, &format!("{path}/"), files)
        } else {
            drop(files.insert(path.clone(), data.read_file(&path).expect("it is there")))
        }
    }
}

impl Broker {
    /// Runs `code` on the data directory, from outside the process.
    pub fn in_data_dir<R>(&self, code: impl FnOnce(&DataDir) -> R) -> R {
        let open = || DataDir::create(format!("/{DATA_DIR}")).expect("no fault strikes");
        self.machine.inspect(|| code(&open()))
    }

    /// A copy of all files in the data directory.
    pub fn copy_files(&self) -> Files {
        let mut files = Files::new();
        self.in_data_dir(|data| read_all(data, "", &mut files));
        files
    }

    /// Makes `files` the only files in the data directory of this stopped broker.
    pub fn restore_files(&self, files: &Files) {
        let present = self.copy_files();
        self.in_data_dir(|data| {
            for path in present.keys() {
                data.remove(path).expect("it is there");
            }
            for (path, bytes) in files {
                if let Some((dir, _)) = path.split_once('/') {
                    data.create_dir(dir)
                        .and_then(|()| data.sync_dir(""))
                        .expect("no fault strikes");
                }
                data.replace(path, bytes).expect("its directory is there");
            }
        });
    }
}

impl Story {
    /// The records on disk of a replica such as `orders-0`, in the notation of [`Story::consume`].
    pub fn stored(&self, id: i32, partition: &str) -> Vec<String> {
        let log = read_log(self.broker(id), partition, 0);
        log.values()
            .flat_map(|(_, it)| texts(&Batch::parse(it).expect("a whole batch").0))
            .collect()
    }
}
