//! Keeps the paths of the machine out of what the HTTP port tells without a login.
//!
//! The facts behind `/health` and `/metrics` have a path in one place only, which is
//! [`LogDirMetrics::path`]. For any reader but an operator, that field gets the directory's place
//! in the configuration, such as `log.dirs[0]`, before any text is made from it.
//!
//! Invariant: no other text of a problem has a path from the configuration. It names the setting
//! instead, and the node's log has the path.

use ringlog_config::{Config, absolute};
use ringlog_metrics::ShardSnapshot;
use ringlog_metrics::snapshot::LogDirMetrics;

/// The names that stand for the node's directories.
pub(crate) struct DirectoryNames {
    /// The absolute paths in `log.dirs`, in their order.
    log_dirs: Vec<String>,
    /// The absolute path of `metadata.log.dir`.
    metadata_dir: String,
}

impl DirectoryNames {
    pub fn new(config: &Config) -> DirectoryNames {
        let log_dirs = config.log_dirs.iter().map(|dir| absolute(dir).display().to_string());
        let metadata_dir = absolute(&config.data_dir).display().to_string();
        DirectoryNames { log_dirs: log_dirs.collect(), metadata_dir }
    }

    /// Replaces the path of each directory in the `snapshots` with its name.
    pub fn replace_paths(&self, snapshots: &mut [ShardSnapshot]) {
        for shard in snapshots {
            for (position, dir) in shard.log_dirs.iter_mut().enumerate() {
                dir.path = self.name_of(dir, position);
            }
        }
    }

    /// `position` is the directory's place among those that the node knows.
    fn name_of(&self, dir: &LogDirMetrics, position: usize) -> String {
        if let Some(index) = self.log_dirs.iter().position(|path| *path == dir.path) {
            format!("log.dirs[{index}]")
        } else if dir.path == self.metadata_dir {
            "metadata.log.dir".into()
        } else {
            // The directory has left the configuration, and its replicas are offline.
            format!("removed[{position}]")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_directory_gets_a_name_of_its_own() {
        let log_dirs = vec!["/mnt/a b".into(), "/mnt/a b2".into()];
        let names = DirectoryNames { log_dirs, metadata_dir: "/srv/meta".into() };
        let dirs = ["/srv/meta", "/mnt/a b2", "/mnt/a b", "/mnt/old"]
            .map(|path| LogDirMetrics { path: path.into(), ..LogDirMetrics::default() });
        let mut snapshots = [ShardSnapshot { log_dirs: dirs.into(), ..ShardSnapshot::default() }];
        names.replace_paths(&mut snapshots);
        let shown = Vec::from_iter(snapshots[0].log_dirs.iter().map(|dir| dir.path.as_str()));
        assert_eq!(shown, ["metadata.log.dir", "log.dirs[1]", "log.dirs[0]", "removed[3]"]);
    }
}
