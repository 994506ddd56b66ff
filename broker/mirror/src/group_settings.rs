//! Finds the settings of the source's groups that this cluster lacks. They decide, for example,
//! whether a share group gets aborted records.

use std::collections::BTreeMap;

use ringlog_client::{Error, Result, check, requests};
use ringlog_metadata::image::RESOURCE_GROUP;
use ringlog_metadata::mirror::{Difference, DifferenceKind};
use ringlog_metadata::topic_config::ConfigSource;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse};
use ringlog_wire::api::list_config_resources::{
    self, ListConfigResourcesRequest, ListConfigResourcesResponse,
};

use crate::cluster::Cluster;
use crate::compare;
use crate::source::{self, explain};
use crate::status::MirrorStatus;

/// The versions that list groups, which Kafka has since 4.1.
const LIST: Api = Api { min: 1, ..list_config_resources::API };
const GROUPS_PER_REQUEST: usize = 500;

/// The values by group and by the name of the setting.
pub type GroupSettings = BTreeMap<String, BTreeMap<String, String>>;

/// The own settings of the groups that `is_wanted` chooses.
fn read(cluster: &mut impl Cluster, is_wanted: impl Fn(&str) -> bool) -> Result<GroupSettings> {
    let request = ListConfigResourcesRequest { resource_types: vec![RESOURCE_GROUP] };
    let listed: ListConfigResourcesResponse = match cluster.ask(None, &LIST, &request) {
        Err(error) if error.code == Some(ErrorCode::UnsupportedVersion) => Default::default(),
        listed => listed?,
    };
    check(listed.error_code, &None)?;
    let names = listed.config_resources.iter().map(|resource| resource.resource_name.as_str());
    let mut found = GroupSettings::new();
    for names in Vec::from_iter(names.filter(|name| is_wanted(name))).chunks(GROUPS_PER_REQUEST) {
        let request = requests::describe_configs(RESOURCE_GROUP, names, None);
        let response: DescribeConfigsResponse =
            cluster.ask(None, &describe_configs::API, &request)?;
        for result in response.results {
            let about = |error: Error| {
                error.about(format_args!("DescribeConfigs of group {}", result.resource_name))
            };
            check(result.error_code, &result.error_message).map_err(about)?;
            let own = result
                .configs
                .into_iter()
                .filter(|it| it.config_source == ConfigSource::Group as i8);
            found.insert(
                result.resource_name,
                own.filter_map(|it| Some((it.name, it.value?))).collect(),
            );
        }
    }
    Ok(found)
}

/// The settings of the mirror's groups that are missing `here`, or have another value.
///
/// # Errors
/// A side cannot be read.
pub fn missing(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
    status: &MirrorStatus,
) -> Result<GroupSettings> {
    let pattern = source::pattern(&status.mirror.groups)?;
    let mut wanted = read(source, |group| pattern.is_match(group)).map_err(explain)?;
    for (group, present) in read(here, |group| wanted.contains_key(group))? {
        if let Some(settings) = wanted.get_mut(&group) {
            settings.retain(|name, value| present.get(name) != Some(value));
        }
    }
    wanted.retain(|_, settings| !settings.is_empty());
    Ok(wanted)
}

pub(crate) fn differences(
    source: &mut impl Cluster,
    here: &mut impl Cluster,
    status: &MirrorStatus,
) -> Vec<Difference> {
    let describe = |(group, settings): (String, BTreeMap<String, String>)| {
        let names = Vec::from_iter(settings.into_keys()).join(", ");
        let text = format!(
            "group {group} has other values here for {names}. `ringlog mirror copy-access` copies \
             them"
        );
        Difference::lasting(text).named(DifferenceKind::GroupSettings, &group)
    };
    match missing(source, here, status) {
        Ok(groups) => groups.into_iter().map(describe).collect(),
        Err(error) => {
            let difference = compare::unreadable("the settings of groups", &error);
            vec![difference.of_all(DifferenceKind::GroupSettings)]
        }
    }
}
