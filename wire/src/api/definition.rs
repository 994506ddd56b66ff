//! The type that describes an API. Each API's module has one constant of this type.

/// As [`Api::flexible_from`]: no version has compact lengths and tagged fields.
pub const NEVER_FLEXIBLE: i16 = i16::MAX;

/// One API: its number and its versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Api {
    /// Kafka's number for it.
    pub key: i16,
    /// Kafka's name for it.
    pub name: &'static str,
    /// The first version served.
    pub min: i16,
    /// The last version served.
    pub max: i16,
    /// The first version that ApiVersions mentions.
    pub advertised_min: i16,
    /// The first version with compact lengths and tagged fields, or [`NEVER_FLEXIBLE`].
    pub flexible_from: i16,
}

impl Api {
    /// True for the versions that are served.
    #[inline]
    pub const fn serves(&self, version: i16) -> bool {
        self.min <= version && version <= self.max
    }

    /// True for versions with compact lengths and tagged fields.
    #[inline]
    pub const fn is_flexible(&self, version: i16) -> bool {
        version >= self.flexible_from
    }

    /// The served versions, ascending.
    pub fn versions(&self) -> std::ops::RangeInclusive<i16> {
        self.min..=self.max
    }
}
